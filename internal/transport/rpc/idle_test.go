package rpc_test

import (
	"net"
	"runtime"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// TestIdle_Memory measures connections that were busy and are idle now: ten thousand may use
// 100 MB.
func TestIdle_Memory(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector, which tests that are short on time run under, needs memory of its own")
	}
	const conns, mostBytes = 1000, 7_000
	server := rpc.New(rpc.Options{})
	server.ParkAfter(50 * time.Millisecond)
	addr := start(t, server, testService(&service{}))
	block := dialFrames(t, addr).encoded(grpcHeaders(unaryCall)...)
	request := message(&grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: make([]byte, 40_000)}})

	before := inUse()
	for range conns {
		// This includes about 1 KB for the client.
		nc, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { nc.Close() })
		f := http2.NewFramer(nc, nc)
		nc.Write([]byte(http2.ClientPreface))
		f.WriteSettings()
		f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block, EndHeaders: true})
		for rest := request; len(rest) > 0; {
			n := min(len(rest), 16<<10)
			f.WriteData(1, n == len(rest), rest[:n])
			rest = rest[n:]
		}
		for ended := false; !ended; {
			got, err := f.ReadFrame()
			if err != nil {
				t.Fatal(err)
			}
			h, ok := got.(*http2.HeadersFrame)
			ended = ok && h.StreamEnded()
		}
	}
	each := 0
	for limit := time.Now().Add(5 * time.Second); time.Now().Before(limit); {
		if each = (inUse() - before) / conns; each <= mostBytes {
			t.Logf("%d bytes for each connection", each)
			return
		}
	}
	t.Errorf("an idle connection costs %d bytes, want at most %d", each, mostBytes)
}

// TestPark_AtEveryPoint makes the client silent at every point of a call.
func TestPark_AtEveryPoint(t *testing.T) {
	for _, kind := range []string{"socket", "other"} {
		t.Run(kind, func(t *testing.T) {
			l := interruptListener{local(t), kind == "socket", make(chan struct{}, 1)}
			s := rpc.New(rpc.Options{})
			s.ParkAfter(time.Millisecond)
			serve(t, s, l, testService(&service{}))
			w := dialFrames(t, l.Addr().String())
			silent := func() { t.Helper(); await(t, l.cut) }

			silent()
			w.sendHeaders(1, false, grpcHeaders(emptyCall)...)
			silent()
			w.WriteData(1, true, emptyMessage)
			w.expect(answered(1)...)
			silent()

			// Within a header block or a frame the reader cannot be parked, and is
			// interrupted again and again.
			block := w.encoded(grpcHeaders(emptyCall)...)
			w.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, BlockFragment: block[:2]})
			silent()
			silent()
			w.WriteContinuation(3, true, block[2:])
			frame := append([]byte{0, 0, byte(len(emptyMessage)), byte(http2.FrameData), byte(http2.FlagDataEndStream), 0, 0, 0, 3}, emptyMessage...)
			for _, b := range frame[:len(frame)-1] {
				w.nc.Write([]byte{b})
				silent()
				silent()
			}
			w.nc.Write(frame[len(frame)-1:])
			w.expect(answered(3)...)
			silent()

			go s.GracefulStop()
			w.expect("goaway NO_ERROR graceful_stop", "ping ack=false")
		})
	}
}

// interruptListener reports when a reader was interrupted, so that the test can continue exactly
// then.
type interruptListener struct {
	net.Listener
	asSocket bool
	cut      chan struct{}
}

func (l interruptListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := interruptConn{nc, l.cut}
	if l.asSocket {
		return struct {
			interruptConn
			nonblocking
		}{c, nc.(nonblocking)}, nil
	}
	return c, nil
}

type nonblocking interface {
	TryWrite(p []byte) (int, error)
	ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error)
	CloseWrite() error
}

type interruptConn struct {
	net.Conn
	cut chan struct{}
}

func (c interruptConn) SetReadDeadline(at time.Time) error {
	if at.IsZero() {
		select {
		case c.cut <- struct{}{}:
		default:
		}
	}
	return c.Conn.SetReadDeadline(at)
}

// inUse returns the size of heap and stacks.
func inUse() int {
	var m runtime.MemStats
	for range 3 { // sync.Pool frees its objects at the second collection
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}
