package rpc_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

const directPath = "/direct/Call"

// countingConn counts the calls that take the pipe.
type countingConn struct {
	grpc.ClientConnInterface
	calls atomic.Int64
}

func (c *countingConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	c.calls.Add(1)
	return c.ClientConnInterface.Invoke(ctx, method, in, out, o...)
}

func serveDirect(t *testing.T, o rpc.Options, handle func(ctx context.Context, in []byte) error) (*rpc.Server, *countingConn) {
	server, pipe := rpc.New(o), rpc.NewPipe()
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "direct", Methods: []grpc.MethodDesc{{MethodName: "Call"}}}, nil)
	server.Handle(directPath, func(ctx context.Context, in, out []byte, mayBlock bool) ([]byte, rpc.Next, error) {
		if !mayBlock {
			return out, rpc.Block, nil
		}
		return out, rpc.Answer, handle(ctx, in)
	})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(pipe) })
	conn, err := pipe.Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); server.Stop(); serving.Wait() })
	return server, &countingConn{ClientConnInterface: conn}
}

// echoPieces is a response that equals its request.
type echoPieces struct{ *bytes.Reader }

func (p echoPieces) Bytes() int { return int(p.Size()) }
func (p echoPieces) Held() int  { return 0 }
func (p echoPieces) Close()     {}

func (p echoPieces) Next(out []byte) ([]byte, error) {
	n, err := p.Read(out[len(out):cap(out)])
	return out[:len(out)+n], err
}

func TestDirect_BehavesLikeThePipe(t *testing.T) {
	server, pipe := serveDirect(t, rpc.Options{ReceiveBytesMax: 1 << 20}, func(ctx context.Context, in []byte) error {
		id, _ := rpc.Header(ctx, requestid.Header)
		_, limited := ctx.Deadline()
		seen := fmt.Sprint(id, limited, rpc.FromPipe(ctx), rpc.ClientHost(ctx), rpc.CertificateName(ctx), ctx.Value(t))
		if bytes.Contains(in, []byte("fail")) {
			return errors.New(seen)
		}
		rpc.AnswerInPieces(ctx, echoPieces{bytes.NewReader(bytes.Clone(in))})
		return grpc.SetHeader(ctx, metadata.Pairs("seen", seen))
	})
	direct := server.Direct(pipe)
	for name, c := range map[string]struct {
		text, id string
		piped    int64
	}{
		"small":            {"a", "1", 0},
		"error":            {"fail", "2", 0},
		"pieces":           {strings.Repeat("abc", 150_000), "3", 0},
		"large response":   {strings.Repeat("a", 900_000), "4", 0},
		"large request":    {strings.Repeat("a", 2<<20), "5", 1},
		"invalid metadata": {"a", "\n", 1},
	} {
		outcome := func(conn grpc.ClientConnInterface) string {
			ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), t, "private"), time.Minute)
			defer cancel()
			ctx = metadata.AppendToOutgoingContext(ctx, requestid.Header, c.id, rpc.ForwardedFor, name, rpc.ForwardedCertificate, name)
			var header metadata.MD
			in, out := wrapperspb.String(c.text), new(wrapperspb.StringValue)
			err := conn.Invoke(ctx, directPath, in, out, grpc.Header(&header), grpc.MaxCallRecvMsgSize(800_000))
			return fmt.Sprint(proto.Equal(in, out), header["seen"], err)
		}
		want := outcome(pipe.ClientConnInterface)
		if got, piped := outcome(direct), pipe.calls.Swap(0); got != want || piped != c.piped {
			t.Errorf("%s: %s with %d calls of the pipe, want %s with %d", name, got, piped, want, c.piped)
		}
	}
}

func TestDirect_CallerLeavesButMemoryStaysCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, pipe := serveDirect(t, rpc.Options{HeldBytesMax: 1 << 20}, func(context.Context, []byte) error {
			time.Sleep(time.Minute)
			return nil
		})
		direct := server.Direct(pipe)
		call := func(timeout time.Duration, want codes.Code) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			err := direct.Invoke(ctx, directPath, wrapperspb.Bytes(make([]byte, 600<<10)), new(wrapperspb.BytesValue))
			if status.Code(err) != want {
				t.Errorf("%v, want %v", err, want)
			}
		}
		call(time.Second, codes.DeadlineExceeded)
		call(time.Hour, codes.Unavailable)
		time.Sleep(time.Minute)
		call(time.Hour, codes.OK)
	})
}

func TestDirect_DelaysAGracefulStopUntilStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, pipe := serveDirect(t, rpc.Options{}, func(ctx context.Context, _ []byte) error {
			<-ctx.Done()
			return ctx.Err()
		})
		ended := make(chan error)
		go func() {
			ended <- server.Direct(pipe).Invoke(t.Context(), directPath, wrapperspb.Bool(true), new(wrapperspb.BoolValue))
		}()
		synctest.Wait()
		if !server.HasCall(func(method string, _ bool) bool { return method == directPath }) {
			t.Error("the server does not report the call")
		}
		began := time.Now()
		time.AfterFunc(time.Minute, server.Stop)
		server.GracefulStop()
		if took, err := time.Since(began), <-ended; took != time.Minute || status.Code(err) != codes.Unavailable {
			t.Errorf("after %v: %v", took, err)
		}
	})
}
