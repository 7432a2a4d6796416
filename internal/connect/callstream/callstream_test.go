package callstream_test

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/kvorum/kvorum/internal/connect/callstream"
	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

const path = pb.TestService_UnaryCall_FullMethodName

type handler func(context.Context, *pb.SimpleRequest) (*pb.SimpleResponse, error)

type service struct {
	pb.UnimplementedTestServiceServer
	handle handler
}

func (s service) UnaryCall(ctx context.Context, r *pb.SimpleRequest) (*pb.SimpleResponse, error) {
	return s.handle(ctx, r)
}

func echo(ctx context.Context, r *pb.SimpleRequest) (*pb.SimpleResponse, error) {
	user, _ := rpc.Header(ctx, "user")
	return &pb.SimpleResponse{Username: user, Payload: &pb.Payload{Body: bytes.Repeat(r.GetPayload().GetBody(), int(r.ResponseSize))}}, nil
}

// pair is a stream and its server.
type pair struct {
	*callstream.Stream
	server *rpc.Server
	conn   *grpc.ClientConn
	ended  chan error
	frozen atomic.Bool // the client's writes block until thaw is closed
	thaw   chan struct{}
}

type freezing struct {
	net.Conn
	p *pair
}

func (c freezing) Write(b []byte) (int, error) {
	if c.p.frozen.Load() {
		<-c.p.thaw
	}
	return c.Conn.Write(b)
}

// connect must be called in a synctest bubble.
func connect(t *testing.T, h handler, options ...grpc.DialOption) *pair {
	p := &pair{Stream: callstream.New(), ended: make(chan error, 1), thaw: make(chan struct{})}
	p.server = rpc.New(rpc.Options{ConcurrentStreamsMax: math.MaxUint32})
	pb.RegisterTestServiceServer(p.server, service{handle: h})
	l := bufconn.Listen(64 << 10)
	go p.server.Serve(l)
	t.Cleanup(p.server.Stop)
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := l.DialContext(ctx)
		return freezing{conn, p}, err
	}
	options = append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial), callstream.DialOption(),
	}, options...)
	var err error
	if p.conn, err = grpc.NewClient("passthrough:///server", options...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.conn.Close() })
	go func() { p.ended <- p.Run(t.Context(), p.conn) }()
	synctest.Wait()
	return p
}

func (p *pair) call(ctx context.Context, r *pb.SimpleRequest, options ...grpc.CallOption) (*pb.SimpleResponse, error) {
	response := new(pb.SimpleResponse)
	return response, p.Invoke(ctx, path, nil, r, response, options...)
}

// start makes a call, and waits until all goroutines are blocked.
func (p *pair) start(ctx context.Context, r *pb.SimpleRequest) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := p.call(ctx, r)
		result <- err
	}()
	synctest.Wait()
	return result
}

func TestStream_ReturnsEachResponseToItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, echo)
		var calls sync.WaitGroup
		for i := range 4 * callwire.MethodsMax { // the users do not fit into the table
			calls.Go(func() {
				user, body := fmt.Sprint("user", i), bytes.Repeat([]byte{byte(i)}, 1+i*50)
				for _, times := range []int{0, 1, i % 20} {
					ctx := metadata.AppendToOutgoingContext(t.Context(), "user", user)
					r, err := p.call(ctx, &pb.SimpleRequest{Payload: &pb.Payload{Body: body}, ResponseSize: int32(times)})
					if err != nil || r.Username != user || !bytes.Equal(r.Payload.Body, bytes.Repeat(body, times)) {
						t.Errorf("%s got %d bytes for %q, %v", user, len(r.GetPayload().GetBody()), r.Username, err)
					}
				}
			})
		}
		calls.Wait()
	})
}

func TestStream_HasTheResultsOfUnaryCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, func(ctx context.Context, r *pb.SimpleRequest) (*pb.SimpleResponse, error) {
			md, _ := metadata.FromIncomingContext(ctx)
			deadline, _ := ctx.Deadline()
			method, _ := grpc.Method(ctx)
			grpc.SetHeader(ctx, metadata.Pairs("seen", fmt.Sprint(method, md, time.Until(deadline))))
			grpc.SetTrailer(ctx, metadata.Pairs("raw-bin", "\x00\xff"))
			if r.FillUsername {
				st, _ := status.New(codes.DataLoss, "100% \n tëxt").WithDetails(wrapperspb.Int64(7))
				return nil, st.Err()
			}
			return echo(ctx, r)
		})
		ctx := metadata.AppendToOutgoingContext(t.Context(), "a", "1", "a", "2", requestid.Header, "id", extension.PositionHeader, "1-2")
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		describe := func(r *pb.SimpleRequest, invoke func(in, out any, o ...grpc.CallOption) error) string {
			var header, trailer metadata.MD
			var server peer.Peer
			var out pb.SimpleResponse
			err := invoke(r, &out, grpc.Header(&header), grpc.Trailer(&trailer), grpc.Peer(&server), grpc.MaxCallRecvMsgSize(50_000))
			seen := strings.ReplaceAll(strings.Join(header["seen"], ""), "+proto", "")
			if status.Code(err) == codes.ResourceExhausted {
				trailer = nil // gRPC may or may not have received it
			}
			return fmt.Sprint(err, status.Convert(err).Details(), proto.Size(&out), seen, trailer["raw-bin"], server.Addr)
		}
		body := &pb.Payload{Body: []byte("x")}
		for _, r := range []*pb.SimpleRequest{{}, {FillUsername: true}, {Payload: body, ResponseSize: 40_000}, {Payload: body, ResponseSize: 1e6}} {
			got := describe(r, func(in, out any, o ...grpc.CallOption) error { return p.Invoke(ctx, path, nil, in, out, o...) })
			want := describe(r, func(in, out any, o ...grpc.CallOption) error { return p.conn.Invoke(ctx, path, in, out, o...) })
			if got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
	})
}

func TestStream_LeavesUnusualCallsToGRPC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, func(context.Context, *pb.SimpleRequest) (*pb.SimpleResponse, error) {
			t.Error("a call was executed")
			return nil, nil
		})
		check := func(name string, _ *pb.SimpleResponse, err error) {
			if err != callstream.ErrNotCarried {
				t.Errorf("%s: %v", name, err)
			}
		}
		for name, value := range map[string]string{"long": strings.Repeat("x", callwire.MethodBytesMax), "line": "\n", "a-bin": "x", "te": "x"} {
			r, err := p.call(metadata.AppendToOutgoingContext(t.Context(), name, value), new(pb.SimpleRequest))
			check(name, r, err)
		}
		r, err := p.call(t.Context(), &pb.SimpleRequest{Payload: &pb.Payload{Body: make([]byte, callwire.RequestBytesMax)}})
		check("large request", r, err)
		r, err = p.call(metadata.AppendToOutgoingContext(t.Context(), requestid.Header, "", requestid.Header, "id"), new(pb.SimpleRequest))
		check("two request IDs", r, err)
		r, err = p.call(t.Context(), new(pb.SimpleRequest), grpc.UseCompressor("gzip"))
		check("compression", r, err)
		check("unknown method", nil, p.Invoke(t.Context(), "/a/b", nil, new(pb.Empty), new(pb.Empty)))
	})
}

func TestStream_IsDeclinedWithoutTheMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, echo, grpc.WithMaxHeaderListSize(1<<20))
		if err := <-p.ended; status.Code(err) != codes.Unimplemented {
			t.Errorf("Run: %v", err)
		}
		if _, err := p.call(t.Context(), new(pb.SimpleRequest)); err != callstream.ErrNotCarried {
			t.Errorf("Invoke: %v", err)
		}
	})
}

// waiting returns a handler that waits for release or the end of its call, and counts the calls that do so.
func waiting(release <-chan struct{}, count *atomic.Int32) handler {
	return func(ctx context.Context, _ *pb.SimpleRequest) (*pb.SimpleResponse, error) {
		count.Add(1)
		defer count.Add(-1)
		select {
		case <-release:
			return new(pb.SimpleResponse), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func TestStream_PassesACancellationToTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		p := connect(t, waiting(nil, &running))
		ctx, cancel := context.WithCancel(t.Context())
		result := p.start(ctx, new(pb.SimpleRequest))
		p.start(t.Context(), new(pb.SimpleRequest))
		cancel()
		synctest.Wait()
		if err := <-result; status.Code(err) != codes.Canceled || running.Load() != 1 {
			t.Errorf("got %v, and %d calls are running", err, running.Load())
		}
	})
}

func TestStream_HonorsDeadlinesWhileItCannotSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		p := connect(t, waiting(nil, &running))
		p.frozen.Store(true)
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		large := &pb.SimpleRequest{Payload: &pb.Payload{Body: make([]byte, 10_000)}}
		var results []<-chan error
		for range 100 {
			results = append(results, p.start(ctx, large))
		}
		for _, result := range results {
			if err := <-result; status.Code(err) != codes.DeadlineExceeded || time.Since(began) != time.Second {
				t.Errorf("got %v after %v", err, time.Since(began))
			}
		}
		unsent := p.start(t.Context(), large)
		p.Drain()
		if err := <-unsent; err != callstream.ErrNotCarried {
			t.Errorf("a call that was never sent: %v", err)
		}
		close(p.thaw)
	})
}

// Each of these calls is the only open one, so its caller would send it if the earlier ones had been read.
func TestStream_HonorsTheDeadlinesOfConsecutiveCallsWhileItCannotSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, echo)
		large := &pb.SimpleRequest{Payload: &pb.Payload{Body: make([]byte, 10_000)}}
		if _, err := p.call(t.Context(), large); err != nil {
			t.Fatal(err)
		}
		p.frozen.Store(true)
		defer close(p.thaw)
		for i := range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			result := p.start(ctx, large)
			select {
			case <-result:
			case <-time.After(2 * time.Second):
				t.Errorf("call %d has outlasted its deadline", i)
			}
			cancel()
		}
	})
}

func TestStream_ReportsNoOutcomeIfItBreaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		p := connect(t, waiting(nil, &running))
		result := p.start(t.Context(), new(pb.SimpleRequest))
		p.server.Stop()
		if err := <-result; status.Code(err) != codes.Unavailable {
			t.Errorf("a call that was sent: %v", err)
		}
		if _, err := p.call(t.Context(), new(pb.SimpleRequest)); err != callstream.ErrNotCarried {
			t.Errorf("a later call: %v", err)
		}
	})
}

func TestStream_DrainsInAGracefulStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		release := make(chan struct{})
		p := connect(t, waiting(release, &running))
		if p.server.HasCall(func(string, bool) bool { return true }) {
			t.Error("the stream counts as a call")
		}
		result := p.start(t.Context(), new(pb.SimpleRequest))
		if !p.server.HasCall(func(method string, _ bool) bool { return method == path }) {
			t.Error("the carried call does not count")
		}
		began := time.Now()
		go p.server.GracefulStop()
		synctest.Wait()
		if _, err := p.call(t.Context(), new(pb.SimpleRequest)); err != callstream.ErrNotCarried || running.Load() != 1 {
			t.Errorf("a call during the stop: %v, and %d calls are running", err, running.Load())
		}
		close(release)
		if err := <-result; err != nil {
			t.Errorf("a call before the stop: %v", err)
		}
		p.server.GracefulStop()
		if time.Since(began) > 0 {
			t.Errorf("the stop took %v", time.Since(began))
		}
	})
}

func TestStream_DoesNotDelayAStopWhileIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := connect(t, echo), time.Now()
		p.server.GracefulStop()
		if err := <-p.ended; err != nil || time.Since(began) > 0 {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

func TestStream_EndsWhenItIsNoLongerUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, echo)
		for range 10 {
			time.Sleep(7 * time.Second)
			if _, err := p.call(t.Context(), new(pb.SimpleRequest)); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		if err := <-p.ended; err != nil || time.Since(began) > 20*time.Second {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}
