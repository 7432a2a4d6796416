package rpc_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// numbers is a response in pieces: the payload of a SimpleResponse.
type numbers struct {
	size, sent int
	failAt     int // 0: never
	open       *atomic.Int32
	disk       <-chan struct{} // Next waits for it, unless it is nil
}

func (n *numbers) Bytes() int { return n.size }
func (n *numbers) Held() int  { return 1000 }
func (n *numbers) Close()     { n.open.Add(-1) }

func (n *numbers) Next(out []byte) ([]byte, error) {
	if n.disk != nil {
		<-n.disk
	}
	for n.sent < n.size && len(out) < cap(out) {
		if n.sent == n.failAt && n.sent > 0 {
			return out, errors.New("the disk is broken")
		}
		out = append(out, byte(n.sent>>10))
		n.sent++
	}
	return out, nil
}

// stalledBytes is the size of a response whose first piece is not ready before its call ends.
const stalledBytes = 1<<20 + 7

// serveNumbers serves UnaryCall with responses in pieces of ResponseSize bytes.
func serveNumbers(t *testing.T, o rpc.Options) (addr string, open *atomic.Int32) {
	t.Helper()
	s, open := newNumbers(o)
	addr = start(t, s)
	t.Cleanup(func() { awaitZero(t, "open pieces", open.Load) })
	return addr, open
}

func newNumbers(o rpc.Options) (s *rpc.Server, open *atomic.Int32) {
	open = new(atomic.Int32)
	s = rpc.New(o)
	grpc_testing.RegisterTestServiceServer(s, &service{})
	s.Handle(unaryCall, func(ctx context.Context, in, out []byte, mayBlock bool) ([]byte, rpc.Next, error) {
		if !mayBlock {
			return nil, rpc.Block, nil
		}
		var r grpc_testing.SimpleRequest
		if err := proto.Unmarshal(in, &r); err != nil {
			return nil, rpc.Answer, err
		}
		n := &numbers{size: int(r.ResponseSize), open: open}
		if r.ResponseSize == stalledBytes {
			n.disk = ctx.Done()
		}
		if option(ctx, "fail") == "later" {
			n.failAt = n.size / 2
		}
		body := protowire.AppendVarint([]byte{2<<3 | 2}, uint64(n.size))
		out = protowire.AppendVarint(append(out, 1<<3|2), uint64(len(body)+n.size))
		out = append(out, body...)
		if !rpc.TakesPieces(ctx) {
			out, err := n.Next(append(make([]byte, 0, len(out)+n.size), out...))
			return out, rpc.Answer, err
		}
		open.Add(1)
		rpc.AnswerInPieces(ctx, n)
		if option(ctx, "fail") == "now" {
			return nil, rpc.Answer, status.Error(codes.OutOfRange, "")
		}
		return out, rpc.Answer, nil
	})
	return s, open
}

func awaitZero[N int32 | int64](t *testing.T, what string, value func() N) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); value() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d %s", value(), what)
		}
	}
}

func TestPieces_EqualTheAnswer(t *testing.T) {
	const size = 3_000_000
	addr, _ := serveNumbers(t, rpc.Options{SendBytesMax: size + 100})
	client := grpc_testing.NewTestServiceClient(dial(t, addr))
	call := func(size int32, fail string, options ...grpc.CallOption) ([]byte, codes.Code) {
		r, err := client.UnaryCall(withOptions(within(t, testTimeout), "fail", fail), &grpc_testing.SimpleRequest{ResponseSize: size}, options...)
		return r.GetPayload().GetBody(), status.Code(err)
	}
	want := make([]byte, size)
	for i := range want {
		want[i] = byte(i >> 10)
	}
	for _, size := range []int32{1, 100, 1 << 16, size} {
		for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
			if got, code := call(size, "", options...); code != 0 || !bytes.Equal(got, want[:size]) {
				t.Errorf("%d bytes, %v, want %d", len(got), code, size)
			}
		}
	}
	if _, code := call(size, "now"); code != codes.OutOfRange {
		t.Errorf("the handler fails: %v", code)
	}
	if _, code := call(size+1000, ""); code != codes.ResourceExhausted {
		t.Errorf("too large: %v", code)
	}
	if got, code := call(size, "later"); code != codes.Internal {
		t.Errorf("a piece cannot be read: %d bytes, %v", len(got), code)
	}
}

// TestPieces_OfSlowClients leaves many responses unread. The server holds a piece of each. It
// releases them when the client cancels the calls or closes the connection, and when their
// deadline has passed.
func TestPieces_OfSlowClients(t *testing.T) {
	const calls, size = 20, 50_000_000
	metrics := new(metric.Registry)
	held := metrics.Gauge("kvorum_client_held_bytes", "")
	addr, open := serveNumbers(t, rpc.Options{Metrics: metrics})
	for name, end := range map[string]func(w *frameClient){
		"cancel": func(w *frameClient) {
			for i := range uint32(calls) {
				w.WriteRSTStream(2*i+1, http2.ErrCodeCancel)
			}
		},
		"close":    func(w *frameClient) { w.nc.Close() },
		"deadline": func(*frameClient) {},
	} {
		t.Run(name, func(t *testing.T) {
			w := dialFrames(t, addr)
			headers := grpcHeaders(unaryCall)
			if name == "deadline" {
				headers = append(headers, "grpc-timeout", "500m")
			}
			for i := range uint32(calls) {
				w.sendHeaders(2*i+1, false, headers...)
				w.WriteData(2*i+1, true, message(&grpc_testing.SimpleRequest{ResponseSize: size}))
			}
			for responses := 0; responses < calls; {
				f, err := w.next()
				if err != nil {
					t.Fatal(err)
				}
				if _, ok := f.(*http2.MetaHeadersFrame); ok {
					responses++
				}
			}
			if name != "deadline" {
				if n := open.Load(); n != calls {
					t.Errorf("%d answers are open", n)
				}
				if n := held.Value(); n < calls*(64<<10) || n > calls*(256<<10) {
					t.Errorf("%d bytes are held for %d answers", n, calls)
				}
			}
			end(w)
			awaitZero(t, "open answers", open.Load)
			w.nc.Close()
			awaitZero(t, "held bytes", held.Value)
		})
	}
}

// TestPieces_CountAsUnread refuses further answers when too many are unread.
func TestPieces_CountAsUnread(t *testing.T) {
	addr, open := serveNumbers(t, rpc.Options{PendingBytesMax: 1 << 20})
	w := dialFrames(t, addr)
	const calls = 100
	for i := range uint32(calls) {
		w.sendHeaders(2*i+1, false, grpcHeaders(unaryCall)...)
	}
	for i := range uint32(calls) {
		w.WriteData(2*i+1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 1 << 20}))
	}
	refused := 0
	for responses := 0; responses < calls; {
		f, err := w.next()
		if err != nil {
			t.Fatal(err)
		}
		if header, ok := f.(*http2.MetaHeadersFrame); ok {
			if responses++; header.StreamEnded() {
				refused++
			}
		}
	}
	if refused < calls-10 || refused > calls-5 {
		t.Errorf("%d responses of %d were refused", refused, calls)
	}
	w.nc.Close()
	awaitZero(t, "open answers", open.Load)
}

func TestPieces_CountWhileTheyAreEncoded(t *testing.T) {
	addr, _ := serveNumbers(t, rpc.Options{PendingBytesMax: 1 << 20})
	w := dialFrames(t, addr)
	defer w.nc.Close()
	const calls = 30
	for i := range uint32(calls) {
		w.sendHeaders(2*i+1, false, grpcHeaders(unaryCall)...)
	}
	for i := range uint32(calls) {
		w.WriteData(2*i+1, true, message(&grpc_testing.SimpleRequest{ResponseSize: stalledBytes}))
	}
	for refused := 0; refused < calls-10; {
		f, err := w.next()
		if err != nil {
			t.Fatalf("%d responses of %d were refused: %v", refused, calls, err)
		}
		if header, ok := f.(*http2.MetaHeadersFrame); ok && header.StreamEnded() {
			refused++
		}
	}
}

// TestPieces_TakeTenMinutesAtMost reads fast enough to stay connected, but not for ever.
func TestPieces_TakeTenMinutesAtMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, open := newNumbers(rpc.Options{})
		l := bufconn.Listen(64 << 10)
		serve(t, s, l)
		nc, err := l.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		w := newFrameClient(t, nc)
		w.handshake()
		w.sendHeaders(1, false, grpcHeaders(unaryCall)...)
		w.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 50_000_000}))
		began := time.Now()
		for unread := 0; ; {
			f, err := w.next()
			switch f := f.(type) {
			case *http2.DataFrame:
				if unread += len(f.Data()); unread >= 60_000 {
					time.Sleep(15 * time.Second)
					w.WriteWindowUpdate(0, uint32(unread))
					w.WriteWindowUpdate(1, uint32(unread))
					unread = 0
				}
				continue
			case *http2.RSTStreamFrame:
				if took := time.Since(began); took < 10*time.Minute || took > 11*time.Minute {
					t.Errorf("the answer ended after %v", took)
				}
			default:
				if err != nil {
					t.Fatal(err)
				}
				continue
			}
			break
		}
		synctest.Wait()
		if n := open.Load(); n != 0 {
			t.Errorf("%d answers are open", n)
		}
	})
}

// TestPieces_EndWithTheCodeOfADeadline expects CANCEL, which clients report as DeadlineExceeded.
func TestPieces_EndWithTheCodeOfADeadline(t *testing.T) {
	addr, _ := serveNumbers(t, rpc.Options{})
	w := dialFrames(t, addr)
	for id := uint32(1); ; id += 2 {
		w.sendHeaders(id, false, append(grpcHeaders(unaryCall), "grpc-timeout", "200m")...)
		w.WriteData(id, true, message(&grpc_testing.SimpleRequest{ResponseSize: 50_000_000}))
		for ended := false; !ended; {
			f, err := w.next()
			if err != nil {
				t.Fatal(err)
			}
			switch f := f.(type) {
			case *http2.MetaHeadersFrame:
				ended = f.StreamEnded() // the deadline has passed before the response began
			case *http2.RSTStreamFrame:
				if f.ErrCode != http2.ErrCodeCancel {
					t.Errorf("the call was reset with %v", f.ErrCode)
				}
				return
			}
		}
	}
}
