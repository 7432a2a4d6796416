package rpc_test

import (
	"errors"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

func TestGracefulStop_WaitsForCalls(t *testing.T) {
	client, s, server := ready(t, rpc.Options{})
	ended := make(chan error, 1)
	go func() {
		_, err := client.EmptyCall(withOptions(t.Context(), "wait", "1"), &grpc_testing.Empty{})
		ended <- err
	}()
	await(t, s.entered)
	stopped := make(chan struct{})
	go func() {
		server.GracefulStop()
		close(stopped)
	}()

	// Soon no further call is accepted, while the open one continues.
	for {
		_, err := client.EmptyCall(within(t, testTimeout), &grpc_testing.Empty{})
		if status.Code(err) == codes.Unavailable {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-stopped:
		t.Fatal("stopped before the call had ended")
	case err := <-ended:
		t.Fatal("the call ended with", err)
	default:
	}
	close(s.release)
	if err := await(t, ended); err != nil {
		t.Error(err)
	}
	await(t, stopped)
	if err := server.Serve(&net.TCPListener{}); !errors.Is(err, rpc.ErrStopped) {
		t.Error(err)
	}
}

func TestStop_CancelsCalls(t *testing.T) {
	client, s, server := ready(t, rpc.Options{})
	ended := make(chan error, 2)
	go func() {
		_, err := client.EmptyCall(withOptions(t.Context(), "wait", "1"), &grpc_testing.Empty{})
		ended <- err
	}()
	go func() {
		stream, err := client.FullDuplexCall(t.Context())
		if err == nil {
			_, err = stream.Recv()
		}
		ended <- err
	}()
	await(t, s.entered)
	graceful := make(chan struct{})
	go func() {
		server.GracefulStop() // would wait for ever
		close(graceful)
	}()
	server.Stop()
	if got := await(t, s.entered); got != "context canceled" {
		t.Error("the handler received", got)
	}
	for range 2 {
		if err := await(t, ended); status.Code(err) != codes.Unavailable {
			t.Error(err)
		}
	}
	await(t, graceful)
}

func TestStop_SilentConnections(t *testing.T) {
	testenv.Parallel(t)
	for name, stop := range map[string]func(*rpc.Server){"stop": (*rpc.Server).Stop, "graceful": (*rpc.Server).GracefulStop} {
		t.Run(name, func(t *testing.T) {
			s := rpc.New(rpc.Options{})
			addr := start(t, s)
			silent, idle := dialRaw(t, addr), dialFrames(t, addr)
			for range 2 { // settings, and that they were acknowledged
				if _, err := idle.ReadFrame(); err != nil {
					t.Fatal(err)
				}
			}
			go func() {
				for {
					f, err := idle.next()
					if p, ok := f.(*http2.PingFrame); ok {
						idle.WritePing(true, p.Data)
					}
					if err != nil {
						idle.nc.Close()
						return
					}
				}
			}()
			done := make(chan struct{})
			go func() {
				stop(s)
				close(done)
			}()
			await(t, done)
			silent.nc.SetDeadline(time.Now().Add(testTimeout))
			for {
				if _, err := silent.ReadFrame(); err != nil {
					if got := describe(nil, err); got == "silence" {
						t.Error(got)
					}
					return
				}
			}
		})
	}
}

// TestConnectionAge also checks that calls in transit are served until the client has
// acknowledged the end.
func TestConnectionAge(t *testing.T) {
	s := &service{}
	runInBubble(t, rpc.Options{ConnectionAgeMax: time.Hour}, s, func(t *testing.T, w *frameClient) {
		s.entered, s.release = make(chan string, 10), make(chan struct{})
		w.handshake()
		w.sendHeaders(1, false, append(grpcHeaders(emptyCall), "wait", "1")...)
		w.WriteData(1, true, emptyMessage)
		w.expect("goaway NO_ERROR max_age")
		ping, err := w.next()
		if err != nil {
			t.Fatal(err)
		}
		w.sendHeaders(3, false, grpcHeaders(emptyCall)...)
		w.WriteData(3, true, emptyMessage)
		w.expect(answered(3)...)
		w.WritePing(true, ping.(*http2.PingFrame).Data)
		w.expect("goaway NO_ERROR ")
		w.sendHeaders(5, false, grpcHeaders(emptyCall)...)
		w.WriteData(5, true, emptyMessage) // ignored
		close(s.release)
		w.expect(answered(1)...)
		w.expect("closed")
	})
}

func TestConnectionAge_Grace(t *testing.T) {
	s := &service{}
	runInBubble(t, rpc.Options{ConnectionAgeMax: time.Hour, ConnectionAgeGrace: time.Second}, s, func(t *testing.T, w *frameClient) {
		s.entered = make(chan string, 10)
		w.handshake()
		w.sendHeaders(1, false, append(grpcHeaders(emptyCall), "wait", "1")...)
		w.WriteData(1, true, emptyMessage)
		w.expect("goaway NO_ERROR max_age", "ping ack=false")
		w.expectAfter(time.Second, "closed")
		if <-s.entered; <-s.entered != "context canceled" {
			t.Error("the handler received another error")
		}
	})
}

func TestConnectionIdle(t *testing.T) {
	s := &service{}
	runInBubble(t, rpc.Options{ConnectionIdleMax: time.Minute}, s, func(t *testing.T, w *frameClient) {
		s.entered, s.release = make(chan string, 10), make(chan struct{})
		w.handshake()
		w.sendHeaders(1, false, append(grpcHeaders(emptyCall), "wait", "1")...)
		w.WriteData(1, true, emptyMessage)
		w.nc.SetReadDeadline(time.Now().Add(time.Hour))
		w.expect("silence") // it is not idle
		w.nc.SetReadDeadline(time.Time{})
		close(s.release)
		w.expect(answered(1)...)
		w.expectAfter(time.Minute, "goaway NO_ERROR max_idle")
	})
}

func TestKeepalive(t *testing.T) {
	runInBubble(t, rpc.Options{KeepaliveInterval: time.Minute, KeepaliveTimeout: time.Second}, &service{}, func(t *testing.T, w *frameClient) {
		w.handshake()
		for range 3 { // while the client answers pings, the connection stays open
			w.expectAfter(time.Minute, "ping ack=false")
			time.Sleep(time.Millisecond) // so that the response is later than the ping
			w.WritePing(true, [8]byte{})
		}
		w.expectAfter(time.Minute, "ping ack=false")
		w.expectAfter(time.Second, "closed")
	})
}

func TestPings_Allowed(t *testing.T) {
	w := dialFrames(t, start(t, rpc.New(rpc.Options{PingIntervalMin: time.Nanosecond, PingWithoutStream: true}), testService(&service{})))
	for range 20 {
		w.WritePing(false, [8]byte{})
		w.expect("ping ack=true")
	}

	// A response resets the count of pings.
	w = dialFrames(t, start(t, rpc.New(rpc.Options{}), testService(&service{})))
	for id := 1; id < 20; id += 2 {
		w.WritePing(false, [8]byte{})
		w.WritePing(false, [8]byte{})
		w.expect("ping ack=true", "ping ack=true")
		w.sendHeaders(uint32(id), false, grpcHeaders(emptyCall)...)
		w.WriteData(uint32(id), true, emptyMessage)
		w.expect(answered(id)...)
	}
	for range 4 {
		w.WritePing(false, [8]byte{})
		w.expect("ping ack=true")
	}
	w.expect("goaway ENHANCE_YOUR_CALM too_many_pings")
}

// A client pings as often as it may, without any call, while the network delays some pings.
func TestPings_WithoutCalls(t *testing.T) {
	const interval = 5 * time.Second
	runInBubble(t, rpc.Options{PingIntervalMin: interval, PingWithoutStream: true}, &service{}, func(t *testing.T, w *frameClient) {
		w.handshake()
		ping := func() {
			w.WritePing(false, [8]byte{1})
			w.expect("ping ack=true")
		}
		for range 1000 {
			for _, delay := range []time.Duration{0, 100 * time.Millisecond, 2 * time.Second, 0} {
				time.Sleep(delay)
				ping()
				time.Sleep(interval - delay)
			}
		}
		for range 3 { // too many are still refused
			ping()
		}
		w.WritePing(false, [8]byte{1})
		w.expect("ping ack=true", "goaway ENHANCE_YOUR_CALM too_many_pings")
	})
}

func TestHandshake_TimesOut(t *testing.T) {
	runInBubble(t, rpc.Options{HandshakeTimeout: time.Second}, &service{}, func(t *testing.T, w *frameClient) {
		w.expectAfter(time.Second, "closed")
	})
}
