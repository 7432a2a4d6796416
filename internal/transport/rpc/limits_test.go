package rpc_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// TestReset_BoundsRunningHandlers opens calls and cancels them at once. The number of
// handlers that ignore the cancellation stays bounded.
func TestReset_BoundsRunningHandlers(t *testing.T) {
	const most = 5000 // less than the number of calls
	s := &service{entered: make(chan string, 100_000), release: make(chan struct{})}
	addr := start(t, rpc.New(rpc.Options{ConcurrentStreamsMax: most}), testService(s))
	w := dialFrames(t, addr)
	refused := make(chan int)
	const asked = 4000
	go func() {
		n := 0
		for {
			f, err := w.next()
			if err != nil {
				t.Error(err)
				break
			}
			if r, ok := f.(*http2.RSTStreamFrame); ok && r.ErrCode == http2.ErrCodeRefusedStream {
				n++
			}
			if _, last := f.(*http2.PingFrame); last {
				break
			}
		}
		refused <- n
	}()
	for i := range uint32(asked) {
		w.sendHeaders(2*i+1, false, append(grpcHeaders(emptyCall), "stubborn", "1")...)
		w.WriteData(2*i+1, true, emptyMessage)
		w.WriteRSTStream(2*i+1, http2.ErrCodeCancel)
	}
	w.WritePing(false, [8]byte{})
	n := await(t, refused)
	if running := len(s.entered); running+n > asked || asked-n > 1000 {
		t.Errorf("%d handlers run, %d calls were refused", running, n)
	}
	close(s.release)

	// Afterwards the connection is served as before.
	for i := uint32(asked); ; i++ {
		w.sendHeaders(2*i+1, false, grpcHeaders(emptyCall)...)
		w.WriteData(2*i+1, true, emptyMessage)
		if got := describe(w.next()); strings.Contains(got, "status=200") {
			break
		}
	}
}

// TestWindow_ClosedForSomeCalls gives the responses of some calls no window for a while.
// Other calls are answered.
func TestWindow_ClosedForSomeCalls(t *testing.T) {
	addr := start(t, rpc.New(rpc.Options{PendingBytesMax: 1 << 20}), testService(&service{}))
	w := dialFrames(t, addr, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	const large = 500_000
	big := message(&grpc_testing.SimpleRequest{ResponseSize: large})
	for _, id := range []uint32{1, 3, 5} {
		w.sendHeaders(id, false, grpcHeaders(unaryCall)...)
		w.WriteData(id, true, big)
		w.expect(fmt.Sprint(id, " status=200"))
	}

	// A megabyte is pending: further calls are refused.
	w.sendHeaders(7, false, grpcHeaders(emptyCall)...)
	w.WriteData(7, true, emptyMessage)
	w.expect("7 reset REFUSED_STREAM")

	// Errors need no window.
	w.WriteRSTStream(5, http2.ErrCodeCancel)
	w.sendHeaders(9, true, grpcHeaders("/no.such/Call")...)
	w.expect("9 status=200 grpc-status=12 grpc-message=unknown service no.such")

	// The pending answers alternate when the window grows.
	got := map[uint32]int{}
	w.WriteWindowUpdate(1, 1)
	w.expect("1 data 1")
	w.WriteWindowUpdate(1, 1_000_000)
	w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1_000_000})
	w.WriteWindowUpdate(0, 10_000_000) // until now, only the connection's window was too small
	turns, last := 0, uint32(0)
	for ended := 0; ended < 2; {
		f, err := w.next()
		if err != nil {
			t.Fatal(err)
		}
		id := f.Header().StreamID
		switch f := f.(type) {
		case *http2.DataFrame:
			got[id] += len(f.Data())
			if id != last {
				turns, last = turns+1, id
			}
		case *http2.MetaHeadersFrame:
			ended++
		}
	}
	if got[1] < large || got[3] < large || turns < 5 {
		t.Errorf("got %v in %d turns", got, turns)
	}
}

// TestPendingBytes_CallsThatBeganTogether opens many calls before the first is answered,
// and reads no response. Only some of the responses may be pending.
func TestPendingBytes_CallsThatBeganTogether(t *testing.T) {
	const calls, response, most = 50, 100_000, 1_000_000
	addr := start(t, rpc.New(rpc.Options{PendingBytesMax: most}), testService(&service{}))
	w := dialFrames(t, addr, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	for i := range uint32(calls) {
		w.sendHeaders(2*i+1, false, grpcHeaders(unaryCall)...)
	}
	for i := range uint32(calls) {
		w.WriteData(2*i+1, true, message(&grpc_testing.SimpleRequest{ResponseSize: response}))
	}
	for ended := 0; ended < calls-most/response-1; {
		f, err := w.next()
		if err != nil {
			t.Fatalf("%d calls were ended: %v", ended, err)
		}
		if h, ok := f.(*http2.MetaHeadersFrame); ok && h.StreamEnded() {
			if code := h.RegularFields()[len(h.RegularFields())-2]; code.Name != "grpc-status" || code.Value != "14" {
				t.Errorf("call %d ended with %v", h.StreamID, h.Fields)
			}
			ended++
		}
	}
}

// TestOutput_BoundedWithoutReading sends requests that need responses and reads none.
func TestOutput_BoundedWithoutReading(t *testing.T) {
	testenv.Full(t)
	for name, ask := range map[string]func(w *frameClient, i uint32) error{
		"pings": func(w *frameClient, _ uint32) error { return w.WritePing(false, [8]byte{}) },
		"settings": func(w *frameClient, i uint32) error {
			if i%1000 == 0 { // a request resets the count of useless frames
				w.sendHeaders(2*i+1, true, grpcHeaders("/no.such/Call")...)
			}
			return w.WriteSettings()
		},
		"errors": func(w *frameClient, i uint32) error {
			return w.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, BlockFragment: w.encoded(grpcHeaders("/" + strings.Repeat("x", 5000))...), EndStream: true, EndHeaders: true})
		},
		"answers": func(w *frameClient, i uint32) error {
			w.sendHeaders(2*i+1, false, grpcHeaders(unaryCall)...)
			return w.WriteData(2*i+1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 10_000}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := rpc.New(rpc.Options{WriteTimeout: 200 * time.Millisecond, PingIntervalMin: time.Nanosecond, PingWithoutStream: true, PendingBytesMax: 1 << 20})
			w := dialFrames(t, start(t, s, testService(&service{})), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1})
			w.WriteWindowUpdate(0, 1<<30)
			var before, after runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&before)
			for i := uint32(0); ask(w, i) == nil; i++ {
				if i%256 == 0 {
					w.nc.SetDeadline(time.Now().Add(testTimeout))
				}
			}
			runtime.GC()
			runtime.GC() // sync.Pool frees its objects at the second collection
			runtime.ReadMemStats(&after)
			if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 32<<20 {
				t.Errorf("%d bytes more than before", grown)
			}
			io.Copy(io.Discard, w.nc) // until the server closes the connection
			if err := w.WritePing(false, [8]byte{}); err == nil {
				w.nc.SetDeadline(time.Now().Add(testTimeout))
				if _, err := io.ReadAll(w.nc); errors.Is(err, os.ErrDeadlineExceeded) {
					t.Error("it may stay")
				}
			}
		})
	}
}

// TestGrants_Bounded sends more large messages at once than GrantBytesMax allows.
func TestGrants_Bounded(t *testing.T) {
	const size = 3 << 20
	client, _, _ := ready(t, rpc.Options{GrantBytesMax: 5 << 20})
	ctx := within(t, testTimeout)
	var running sync.WaitGroup
	for i := range 12 {
		running.Go(func() {
			body := bytes.Repeat([]byte{byte(i)}, size)
			if i%4 == 0 {
				if err := sum(ctx, client, size, size, 1); err != nil {
					t.Error(err)
				}
				return
			}
			ctx := ctx
			if i%4 == 1 { // canceled calls return their grants, too
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, 5*time.Millisecond)
				defer cancel()
			}
			r, err := client.UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: body[:size-int(i)]}})
			if i%4 == 1 && status.Code(err) == codes.DeadlineExceeded {
				return
			}
			if err != nil || len(r.Payload.Body) != size-i {
				t.Error(err)
			}
		})
	}
	running.Wait()
}

// TestGrants_ReturnedByCanceledCalls cancels a call in the middle of a message that uses
// all of GrantBytesMax, while other calls wait for a grant.
func TestGrants_ReturnedByCanceledCalls(t *testing.T) {
	const most = 1 << 20
	w := dialFrames(t, start(t, rpc.New(rpc.Options{ReceiveBytesMax: most, GrantBytesMax: 1}), testService(&service{})))
	claim := message(&grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, most-100)}})[:100]
	widened := func() (id uint32, by uint32) {
		t.Helper()
		for {
			f, err := w.ReadFrame()
			if err != nil {
				t.Fatal(err)
			}
			if u, ok := f.(*http2.WindowUpdateFrame); ok && u.StreamID > 0 {
				return u.StreamID, u.Increment
			}
		}
	}
	for _, id := range []uint32{1, 3, 5} {
		w.sendHeaders(id, false, grpcHeaders(unaryCall)...)
		w.WriteData(id, false, claim)
	}
	if id, by := widened(); id != 1 || by < most-100_000 || by > most {
		t.Errorf("stream %d by %d", id, by)
	}
	w.WriteDataPadded(1, false, []byte{1}, make([]byte, 100)) // the window is widened again by the padding
	if id, by := widened(); id != 1 || by != 101 {
		t.Errorf("stream %d by %d", id, by)
	}
	w.WriteRSTStream(3, http2.ErrCodeCancel)
	w.WriteRSTStream(1, http2.ErrCodeCancel)
	if id, _ := widened(); id != 5 {
		t.Errorf("stream %d", id)
	}
}

// TestSettings_ChangeWindowsOnce sends several initial windows in one frame: only the last
// value counts.
func TestSettings_ChangeWindowsOnce(t *testing.T) {
	w := dialFrames(t, start(t, rpc.New(rpc.Options{}), testService(&service{})))
	w.sendHeaders(1, false, grpcHeaders(emptyCall)...)
	w.WriteWindowUpdate(1, 1)
	w.WriteSettings(
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1}, // the call's window would overflow
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: 4},
	)
	w.WriteData(1, true, emptyMessage)
	w.expect(answered(1)...)
}

// TestSettings_Flood changes the windows of many calls again and again, with a valid
// request each time.
func TestSettings_Flood(t *testing.T) {
	const open, enough = 4000, 2000
	w := dialFrames(t, start(t, rpc.New(rpc.Options{}), testService(&service{})))
	for i := range uint32(open) {
		w.sendHeaders(2*i+1, false, grpcHeaders(emptyCall)...)
	}
	for i := range uint32(enough) {
		id := 2*(open+i) + 1
		w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 100 + i%2})
		w.sendHeaders(id, true, grpcHeaders("/no.such/Call")...)
		if got := describe(w.next()); strings.HasPrefix(got, "goaway") {
			if want := "goaway ENHANCE_YOUR_CALM too many changes of the initial window"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			return
		}
	}
	t.Errorf("the server moved %d windows %d times", open, enough)
}

// TestWriteTimeout_UnreadAnswer requests a large response and gives it no window.
func TestWriteTimeout_UnreadAnswer(t *testing.T) {
	big := message(&grpc_testing.SimpleRequest{ResponseSize: 500_000})
	runInBubble(t, rpc.Options{WriteTimeout: 20 * time.Second}, &service{}, func(t *testing.T, w *frameClient) {
		w.handshake(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
		w.sendHeaders(1, false, grpcHeaders(unaryCall)...)
		w.WriteData(1, true, big)
		w.expect("1 status=200")

		// A client that reads slowly stays connected, also if the reader was parked.
		for range 3 {
			time.Sleep(15 * time.Second)
			w.WriteWindowUpdate(0, 70_000)
			w.WriteWindowUpdate(1, 70_000)
			for got := 0; got < 70_000; {
				f, err := w.next()
				data, ok := f.(*http2.DataFrame)
				if !ok {
					t.Fatal(describe(f, err))
				}
				got += len(data.Data())
			}
		}
		w.expectAfter(20*time.Second, "1 reset ENHANCE_YOUR_CALM")

		// Behind a load balancer, the other streams belong to other clients.
		w.sendHeaders(3, false, grpcHeaders(unaryCall)...)
		w.WriteData(3, true, big)
		w.expect("3 status=200")
	})
}

func TestWriteTimeout_ClosesABlockedConnection(t *testing.T) {
	runInBubble(t, rpc.Options{WriteTimeout: 20 * time.Second}, &service{}, func(t *testing.T, w *frameClient) {
		w.handshake(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
		w.sendHeaders(1, false, grpcHeaders(unaryCall)...)
		w.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 500_000}))
		w.expect("1 status=200", "1 data 16384", "1 data 16384", "1 data 16384", "1 data 16383")
		w.expectAfter(20*time.Second, "goaway ENHANCE_YOUR_CALM responses are not read", "closed")
	})
}

// TestHeldBytes_IncompleteRequests sends the larger part of many requests, and never the
// rest. Another connection is not affected.
func TestHeldBytes_IncompleteRequests(t *testing.T) {
	const most = 4 << 20
	metrics := new(metric.Registry)
	held, refused := metrics.Gauge("kvorum_client_held_bytes", ""), metrics.Counter("kvorum_client_refused_total", "")
	o := rpc.Options{HeldBytesMax: most, Metrics: metrics}
	s := &service{entered: make(chan string, 1), release: closed()}
	addr := start(t, rpc.New(o), testService(s))
	other := grpc_testing.NewTestServiceClient(dial(t, addr))
	w := dialFrames(t, addr)
	part := message(&grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, 60_000)}})[:50_000]
	done := make(chan error, 1)
	go func() {
		for got := ""; !strings.HasPrefix(got, "ping"); {
			if got = describe(w.next()); got == "closed" || got == "broken" {
				done <- errors.New(got)
				return
			}
		}
		done <- nil
	}()
	const calls = 4 * most / 50_000
	for i := range uint32(calls) {
		w.sendHeaders(2*i+1, false, grpcHeaders(unaryCall)...)
		for piece := range slices.Chunk(part, 10_000) {
			w.WriteData(2*i+1, false, piece)
		}
	}
	w.WritePing(false, [8]byte{})
	if err := await(t, done); err != nil {
		t.Fatal(err)
	}
	if got := held.Value(); got < most/4 || got > most*3/4 {
		t.Errorf("%d bytes are held, want half of %d", got, most)
	}
	if refused.Value() < calls/2 {
		t.Errorf("%d calls of %d were refused", refused.Value(), calls)
	}
	if _, err := other.UnaryCall(within(t, testTimeout), &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, 100_000)}}); err != nil {
		t.Error(err)
	}
	w.nc.Close()
	for held.Value() != 0 {
		runtime.Gosched()
	}
}

// TestHeldBytes_CountsTheCapacityOfRequests sends a large request in pieces. Its buffer doubles, so at times it holds much more
// than has arrived.
func TestHeldBytes_CountsTheCapacityOfRequests(t *testing.T) {
	metrics := new(metric.Registry)
	held := metrics.Gauge("kvorum_client_held_bytes", "")
	w := dialFrames(t, start(t, rpc.New(rpc.Options{PingIntervalMin: -1, Metrics: metrics}), testService(&service{})))
	whole := message(&grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, 600_000)}})
	w.sendHeaders(1, false, grpcHeaders(unaryCall)...)
	var sent, surplus int64
	for piece := range slices.Chunk(whole[:len(whole)-1], 10_000) {
		w.WriteData(1, false, piece)
		w.WritePing(false, [8]byte{})
		for got := ""; !strings.HasPrefix(got, "ping"); {
			if got = describe(w.next()); got == "closed" || got == "broken" {
				t.Fatal(got)
			}
		}
		sent += int64(len(piece))
		surplus = max(surplus, held.Value()-sent)
	}
	if surplus < 100_000 {
		t.Errorf("the charge exceeded the received bytes by at most %d", surplus)
	}
	if held.Value() > sent+100_000 {
		t.Errorf("a nearly complete request of %d bytes holds %d", sent, held.Value())
	}
}

// TestHeldBytes_CompressedMessages sends messages that are much larger when decompressed.
// Their decompressed size is charged.
func TestHeldBytes_CompressedMessages(t *testing.T) {
	const size = 1 << 20
	zeros := &grpc_testing.Payload{Body: make([]byte, size)}
	zip := func(m proto.Message) []byte {
		var b bytes.Buffer
		z, _ := gzip.NewWriterLevel(&b, gzip.BestCompression) // ten messages must fit into a frame
		z.Write(message(m)[5:])
		z.Close()
		return append(binary.BigEndian.AppendUint32([]byte{1}, uint32(b.Len())), b.Bytes()...)
	}
	zipped := func(path string, more ...string) []string {
		return append(append(grpcHeaders(path), "grpc-encoding", "gzip"), more...)
	}

	t.Run("stream", func(t *testing.T) {
		received := make(chan int, 100)
		addr := start(t, rpc.New(rpc.Options{ReceiveBytesMax: size + 100}), func(r grpc.ServiceRegistrar) {
			grpc_testing.RegisterTestServiceServer(r, countingService{received: received})
		})
		w := dialFrames(t, addr)
		w.sendHeaders(1, false, zipped(duplexCall)...)
		w.WriteData(1, true, bytes.Repeat(zip(&grpc_testing.StreamingOutputCallRequest{Payload: zeros}), 10))
		w.expect("1 status=200 grpc-encoding=gzip grpc-status=0")
		for range 10 {
			if n := await(t, received); n > size+100 {
				t.Errorf("a receive became %d bytes", n)
			}
		}
	})
	t.Run("unary", func(t *testing.T) {
		const most, calls = 8 * size, 40
		s := &service{entered: make(chan string, calls), release: make(chan struct{})}
		w := dialFrames(t, start(t, rpc.New(rpc.Options{RequestsBytesMax: most}), testService(s)))
		bomb := zip(&grpc_testing.SimpleRequest{Payload: zeros})
		for i := range uint32(calls) {
			w.sendHeaders(2*i+1, false, zipped(unaryCall, "stubborn", "1")...)
			w.WriteData(2*i+1, true, bomb)
		}
		for range calls - most/size {
			f, err := w.next()
			if got := describe(f, err); !strings.Contains(got, "grpc-status=8") && !strings.HasSuffix(got, "REFUSED_STREAM") {
				t.Fatalf("got %q, want a refusal", got)
			}
		}
		if n := len(s.entered); n > most/size {
			t.Errorf("%d messages of %d bytes wait, the limit is %d", n, size, most)
		}
		close(s.release)
	})
}

// countingService responds with the number of bytes that each receive has returned.
type countingService struct {
	grpc_testing.UnimplementedTestServiceServer
	received chan int
}

func (c countingService) FullDuplexCall(stream grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]) error {
	for {
		var in rpc.Messages
		if err := stream.RecvMsg(&in); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		c.received <- in.Bytes()
	}
}

// TestPipe_ManyClients shares a connection within the process between clients that hold
// more together than one connection may.
func TestPipe_ManyClients(t *testing.T) {
	const calls = 5
	s := &service{entered: make(chan string, calls), release: make(chan struct{})}
	pipe := rpc.NewPipe()
	conn, err := pipe.Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	serve(t, rpc.New(rpc.Options{RequestsBytesMax: 1 << 20}), pipe, testService(s))
	ctx := withOptions(within(t, testTimeout), "stubborn", "1")
	var running sync.WaitGroup
	for range calls {
		running.Go(func() {
			r := &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, 1<<20)}}
			if _, err := grpc_testing.NewTestServiceClient(conn).UnaryCall(ctx, r); err != nil {
				t.Error(err)
			}
		})
	}
	for range calls {
		await(t, s.entered)
	}
	close(s.release)
	running.Wait()
}

// TestSetHeldBytes makes handlers keep what they receive until a limit is exceeded.
func TestSetHeldBytes(t *testing.T) {
	const size, most = 1 << 20, 5 << 20
	addr := start(t, rpc.New(rpc.Options{RequestsBytesMax: most}), func(r grpc.ServiceRegistrar) {
		grpc_testing.RegisterTestServiceServer(r, holdingService{})
	})
	stream, err := grpc_testing.NewTestServiceClient(dial(t, addr)).FullDuplexCall(within(t, testTimeout))
	if err != nil {
		t.Fatal(err)
	}
	for kept := 0; ; kept += size {
		if err := stream.Send(&grpc_testing.StreamingOutputCallRequest{Payload: &grpc_testing.Payload{Body: make([]byte, size)}}); err != nil && err != io.EOF {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); status.Code(err) == codes.ResourceExhausted && kept >= most/2 {
			return
		} else if err != nil || kept > most {
			t.Fatalf("%v, after %d bytes", err, kept)
		}
	}
}

type holdingService struct {
	grpc_testing.UnimplementedTestServiceServer
}

func (holdingService) FullDuplexCall(stream grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]) error {
	for kept := 0; ; {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		kept += len(r.Payload.Body)
		if err := rpc.SetHeldBytes(stream.Context(), kept); err != nil {
			return err
		}
		if err := stream.Send(&grpc_testing.StreamingOutputCallResponse{}); err != nil {
			return err
		}
	}
}

// FuzzFrames sends arbitrary bytes: the server must neither panic nor hang.
func FuzzFrames(f *testing.F) {
	record := func(talk func(w *frameClient)) {
		var b bytes.Buffer
		w := &frameClient{Framer: http2.NewFramer(&b, nil)}
		w.encoder = hpack.NewEncoder(&w.block)
		w.WriteSettings()
		talk(w)
		f.Add(b.Bytes())
	}
	record(func(w *frameClient) {
		w.sendHeaders(1, false, grpcHeaders(emptyCall)...)
		w.WriteData(1, true, emptyMessage)
		w.WriteRSTStream(1, http2.ErrCodeCancel)
	})
	record(func(w *frameClient) {
		w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1})
		w.sendHeaders(1, false, append(grpcHeaders(duplexCall), "grpc-timeout", "1S", "x-bin", "AAA")...)
		w.WriteData(1, false, message(&grpc_testing.StreamingOutputCallRequest{Payload: &grpc_testing.Payload{Body: []byte("abc")}}))
		w.WriteWindowUpdate(1, 100)
		w.WriteWindowUpdate(0, 100)
		w.sendHeaders(1, true, "a", "b")
		w.WritePing(false, [8]byte{})
		w.WriteGoAway(1, 0, nil)
	})
	record(func(w *frameClient) {
		block := w.encoded(append(grpcHeaders(unaryCall), "grpc-encoding", "gzip")...)
		w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block[:5]})
		w.WriteContinuation(1, true, block[5:])
		w.WriteDataPadded(1, false, []byte{1, 0, 0, 0, 3}, []byte{0, 0})
		w.WriteData(1, true, []byte{1, 2, 3})
	})

	l := bufconn.Listen(1 << 16)
	s := rpc.New(rpc.Options{HeaderBytesMax: 4 << 10, KeepaliveInterval: time.Hour})
	testService(&service{entered: make(chan string, 1), release: closed()})(s)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	f.Cleanup(func() {
		s.Stop()
		<-done
	})
	f.Fuzz(func(t *testing.T, frames []byte) {
		nc, err := l.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		nc.SetDeadline(time.Now().Add(testTimeout))
		go func() {
			// A frame header that cannot be valid makes the server end the connection.
			fmt.Fprintf(nc, "%s%s%s", http2.ClientPreface, frames, strings.Repeat("\xff", 32<<10))
		}()
		for r := http2.NewFramer(nil, nc); ; {
			f, err := r.ReadFrame()
			var late net.Error
			if errors.As(err, &late) && late.Timeout() {
				t.Fatal("the server keeps the connection")
			}
			if g, ok := f.(*http2.GoAwayFrame); err != nil || ok && g.ErrCode != http2.ErrCodeNo {
				return
			}
		}
	})
}

func closed() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// TestFrame_TimesOut sends the beginning of a frame, and then a byte now and then.
func TestFrame_TimesOut(t *testing.T) {
	for _, pause := range []time.Duration{100 * time.Millisecond, time.Minute} {
		runInBubble(t, rpc.Options{}, &service{}, func(t *testing.T, w *frameClient) {
			w.handshake()
			began := time.Now()
			var writer sync.WaitGroup
			defer writer.Wait()
			defer w.nc.Close()
			writer.Go(func() {
				_, err := w.nc.Write([]byte{0, 64, 0, byte(http2.FrameData), 0, 0, 0, 0, 1}) // 16 KiB follow
				for err == nil {
					time.Sleep(pause)
					_, err = w.nc.Write([]byte{0})
				}
			})
			w.expect("goaway ENHANCE_YOUR_CALM a frame took too long")
			if took := time.Since(began); took < 20*time.Second || took > 22*time.Second {
				t.Errorf("it took %v", took)
			}
		})
	}
}
