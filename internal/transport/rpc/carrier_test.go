package rpc_test

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Package callstream tests the carrier with a correct client.

var directMark = http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: callwire.DirectMark}

// carrying returns options with which a server accepts call streams.
func carrying(o rpc.Options) rpc.Options {
	o.ConcurrentStreamsMax = math.MaxUint32
	return o
}

// openCarrier opens stream 1 as a call stream, and defines entry 0.
func (w *frameClient) openCarrier(path string, headers []byte, settings ...http2.Setting) {
	w.handshake(append(settings, directMark)...)
	w.sendHeaders(1, false, grpcHeaders(callwire.Path)...)
	w.expect("1 status=200 kvorum-call-stream=true")
	w.carry(callwire.Record{Kind: callwire.Define, Text: []byte(path), Body: headers})
}

func carrierMessage(records ...callwire.Record) []byte {
	b := make([]byte, 5)
	for _, r := range records {
		b = r.Append(b)
	}
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-5))
	return b
}

func (w *frameClient) carry(records ...callwire.Record) {
	w.WriteData(1, false, carrierMessage(records...))
}

func TestCarrier_IsDeclinedBehindABalancerOrWithALimitOfStreams(t *testing.T) {
	const unknown = "1 status=200 grpc-status=12 grpc-message=unknown service kvorum.Calls"
	runInBubble(t, carrying(rpc.Options{}), &service{}, func(_ *testing.T, w *frameClient) {
		w.handshake()
		w.sendHeaders(1, false, grpcHeaders(callwire.Path)...)
		w.expect(unknown)
	})
	runInBubble(t, rpc.Options{ConcurrentStreamsMax: 100}, &service{}, func(_ *testing.T, w *frameClient) {
		w.handshake(directMark)
		w.sendHeaders(1, false, grpcHeaders(callwire.Path)...)
		w.expect(unknown)
	})
}

func TestCarrier_ReadsMessagesInAnyFrames(t *testing.T) {
	runInBubble(t, carrying(rpc.Options{}), &service{}, func(_ *testing.T, w *frameClient) {
		w.openCarrier(emptyCall, nil)
		for _, b := range carrierMessage(callwire.Record{Kind: callwire.Call, Call: 7}) {
			w.WriteData(1, false, []byte{b})
		}
		w.expect("1 data 22") // a prefix, a record with the empty response, and the status
		w.WriteData(1, true, nil)
		w.expect("1 grpc-status=0")
	})
}

func TestCarrier_IsResetAfterAnInvalidMessage(t *testing.T) {
	call := callwire.Record{Kind: callwire.Call}
	for name, data := range map[string][]byte{
		"compressed":       {1, 0, 0, 0, 1, 0},
		"too large":        {0, 0, 1, 0, 0},
		"truncated record": {0, 0, 0, 0, 1, byte(callwire.Call)},
		"server's record":  carrierMessage(callwire.Record{Kind: callwire.End}),
		"undefined method": carrierMessage(callwire.Record{Kind: callwire.Call, Value: 1}),
		"open number":      carrierMessage(call, call),
		"broken headers":   carrierMessage(callwire.Record{Kind: callwire.Define, Body: []byte{9}}),
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, carrying(rpc.Options{}), &service{entered: make(chan string, 2)}, func(_ *testing.T, w *frameClient) {
				w.openCarrier(emptyCall, callwire.AppendField(nil, "wait", "1"))
				w.WriteData(1, false, data)
				w.expect("1 reset PROTOCOL_ERROR")
			})
		})
	}
}

func TestCarrier_CountsRunningCallsTowardsTheLimits(t *testing.T) {
	const limit, size, calls = 1 << 20, 10_000, 300
	s := &service{entered: make(chan string, 2*calls)}
	runInBubble(t, carrying(rpc.Options{RequestsBytesMax: limit}), s, func(t *testing.T, w *frameClient) {
		w.openCarrier(unaryCall, callwire.AppendField(nil, "wait", "1"))
		request := message(&grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, size)}})[5:]
		for i := range uint32(calls) {
			w.carry(callwire.Record{Kind: callwire.Call, Call: i, Body: request})
		}
		synctest.Wait()
		if running := len(s.entered); running > limit/size || running < limit/size/2 {
			t.Errorf("%d calls are running, want at most %d", running, limit/size)
		}
		f, err := w.next()
		if data, ok := f.(*http2.DataFrame); !ok || callwire.Kind(data.Data()[5]) != callwire.Refuse {
			t.Errorf("got %s, want a refusal", describe(f, err))
		}
	})
}

func TestCarrier_BoundsTheMemoryOfAClientThatDoesNotRead(t *testing.T) {
	for name, size := range map[string]int32{"small responses": 100, "large responses": 100_000} {
		t.Run(name, func(t *testing.T) {
			const limit, timeout = 1 << 20, 5 * time.Second
			metrics := new(metric.Registry)
			held := metrics.Gauge("kvorum_client_held_bytes", "")
			o := carrying(rpc.Options{PendingBytesMax: limit, WriteTimeout: timeout, Metrics: metrics})
			runInBubble(t, o, &service{}, func(t *testing.T, w *frameClient) {
				w.openCarrier(unaryCall, nil, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
				request := message(&grpc_testing.SimpleRequest{ResponseSize: size})[5:]
				calls := slices.Repeat([]callwire.Record{{Kind: callwire.Call, Body: request}}, 100)
				for round := range 80 {
					for i := range calls {
						calls[i].Call = uint32(round*len(calls) + i)
					}
					w.carry(calls...)
					synctest.Wait()
				}
				if got := held.Value(); got < limit/2 || got > 2*limit {
					t.Errorf("the server holds %d bytes, want about %d", got, limit)
				}
				w.expectAfter(timeout, "1 reset ENHANCE_YOUR_CALM")
				if got := held.Value(); got > 64<<10 {
					t.Errorf("the server still holds %d bytes", got)
				}
			})
		})
	}
}

func FuzzCarrier(f *testing.F) {
	f.Add(carrierMessage(callwire.Record{Kind: callwire.Call, Timeout: time.Second}, callwire.Record{Kind: callwire.Cancel}))
	f.Add(carrierMessage(
		callwire.Record{Kind: callwire.Define, Value: 1, Text: []byte(emptyCall), Body: callwire.AppendField(nil, "fail", "details")},
		callwire.Record{Kind: callwire.Call, Value: 1, Text: []byte("id")}))
	f.Fuzz(func(t *testing.T, data []byte) {
		runInBubble(t, carrying(rpc.Options{}), &service{entered: make(chan string, len(data))}, func(t *testing.T, w *frameClient) {
			w.openCarrier(emptyCall, nil)
			w.WriteData(1, false, data[:min(len(data), 1000)])
			w.sendHeaders(3, false, grpcHeaders(emptyCall)...)
			w.WriteData(3, true, emptyMessage)
			for { // whatever happens to the call stream, the connection serves other calls
				f, err := w.next()
				if err != nil {
					t.Fatal(err)
				}
				if describe(f, nil) == "3 grpc-status=0" {
					return
				}
			}
		})
	})
}
