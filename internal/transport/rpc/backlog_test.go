package rpc_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// openLargeResponses requests answers of 16 MB, with windows that permit to send all at once.
func openLargeResponses(w *frameClient, ids ...uint32) {
	w.handshake(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1})
	w.WriteWindowUpdate(0, 1<<30)
	for _, id := range ids {
		w.sendHeaders(id, false, grpcHeaders(unaryCall)...)
		w.WriteData(id, true, message(&grpc_testing.SimpleRequest{ResponseSize: 16 << 20}))
	}
}

// A client with large windows receives a part of two large responses. A small answer follows at once, and the rest when
// the client has read that.
func TestBacklog_SmallAnswersDoNotWait(t *testing.T) {
	runInBubble(t, rpc.Options{}, &service{}, func(t *testing.T, w *frameClient) {
		openLargeResponses(w, 1, 3)
		received, ended := 0, 0
		var pings [][8]byte
		var small int // bytes received before the small answer
		go func() {
			for {
				f, err := w.next()
				if err != nil {
					return
				}
				switch f := f.(type) {
				case *http2.PingFrame:
					pings = append(pings, f.Data)
				case *http2.DataFrame:
					if f.StreamID == 5 {
						small = received
					}
					received += len(f.Data())
				case *http2.MetaHeadersFrame:
					if f.StreamEnded() {
						ended++
					}
				}
			}
		}()
		synctest.Wait()
		const most = 3 << 20 / 2
		if received < 1<<20 || received > most {
			t.Errorf("%d bytes are on their way to a client that answers no ping", received)
		}
		w.sendHeaders(5, false, grpcHeaders(emptyCall)...)
		w.WriteData(5, true, emptyMessage)
		synctest.Wait()
		if ended != 1 || small == 0 || small > most {
			t.Fatalf("%d calls have ended; the small answer came after %d bytes", ended, small)
		}
		for len(pings) > 0 {
			data := pings[0]
			pings = pings[1:]
			w.WritePing(true, data)
			synctest.Wait()
		}
		if ended != 3 || received < 32<<20 {
			t.Errorf("%d calls have ended after %d bytes", ended, received)
		}
		w.nc.Close()
	})
}

// On a network with long round trips, the backlog grows until it uses the windows.
func TestBacklog_GrowsWithTheRoundTrip(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	runInBubble(t, rpc.Options{}, &service{}, func(t *testing.T, w *frameClient) {
		openLargeResponses(w, 1, 3, 5, 7)
		type ping struct {
			data [8]byte
			due  time.Time
		}
		pings := make(chan ping, 1000)
		defer close(pings)
		go func() {
			for p := range pings {
				time.Sleep(time.Until(p.due))
				w.WritePing(true, p.data)
			}
		}()
		began := time.Now()
		for received := 0; received < 64<<20; {
			f, err := w.next()
			if err != nil {
				t.Fatal(err)
			}
			switch f := f.(type) {
			case *http2.PingFrame:
				pings <- ping{f.Data, time.Now().Add(roundTrip)}
			case *http2.DataFrame:
				received += len(f.Data())
			}
		}
		if took := time.Since(began); took > 8*roundTrip {
			t.Errorf("64 MB took %v with round trips of %v", took, roundTrip)
		}
		time.Sleep(2 * roundTrip) // until the last ping is answered
		w.nc.Close()
	})
}

// Answers to pings that the server has not sent change nothing.
func TestBacklog_ForgedPings(t *testing.T) {
	addr := start(t, rpc.New(rpc.Options{}), testService(&service{}))
	w := dialFrames(t, addr)
	for range 10 {
		w.WritePing(true, [8]byte(bytes.Repeat([]byte{'m'}, 8)))
	}
	w.sendHeaders(1, false, grpcHeaders(emptyCall)...)
	w.WriteData(1, true, emptyMessage)
	w.expect("1 status=200", "1 data 5")
}
