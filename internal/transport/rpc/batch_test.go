package rpc_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// greeter responds with a greeting and the name in the request, either at once or in a batch.
type greeter struct {
	batcher rpc.Batcher[string] // of greetings
}

func (g *greeter) handle(ctx context.Context, in, out []byte, mayBlock bool) ([]byte, rpc.Next, error) {
	var r grpc_testing.SimpleRequest
	if err := proto.Unmarshal(in, &r); err != nil {
		return nil, rpc.Answer, err
	}
	name := string(r.GetPayload().GetBody())
	switch {
	case name == "block" && !mayBlock:
		return nil, rpc.Block, nil
	case name == "now", mayBlock:
		out, err := greet("hello "+name, out)
		return out, rpc.Answer, err
	}
	b := g.batcher.Open(ctx)
	kept := append(b.Space(1), name...) // longer than the reserved space
	b.Add(rpc.Call[string]{Context: ctx, Responder: g, Began: time.Now(), Request: kept}, kept)
	return nil, rpc.Wait, nil
}

func (*greeter) Respond(c *rpc.Call[string], out []byte) ([]byte, error) {
	if c.Err != nil {
		return nil, c.Err
	}
	return greet(*c.Result+" "+string(c.Request), out)
}

func greet(text string, out []byte) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(out, &grpc_testing.SimpleResponse{Username: text})
}

// hello returns a result for each call of a batch.
func hello(b *rpc.Batch[string]) []string { return slices.Repeat([]string{"hello"}, b.Len()) }

func TestBatch_AnswersEachCallOnce(t *testing.T) {
	started := make(chan *rpc.Batch[string], 100)
	g := &greeter{}
	g.batcher.Start = func(b *rpc.Batch[string]) { started <- b }
	s := rpc.New(rpc.Options{})
	grpc_testing.RegisterTestServiceServer(s, &service{})
	s.Handle(unaryCall, g.handle)
	addr := start(t, s)
	one, other := grpc_testing.NewTestServiceClient(dial(t, addr)), grpc_testing.NewTestServiceClient(dial(t, addr))

	var mu sync.Mutex
	var got []string
	var calls sync.WaitGroup
	call := func(ctx context.Context, client grpc_testing.TestServiceClient, name string) {
		calls.Go(func() {
			r, err := client.UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: []byte(name)}})
			response := r.GetUsername()
			if err != nil {
				response = name + ": " + err.Error()
			}
			mu.Lock()
			defer mu.Unlock()
			got = append(got, response)
		})
	}
	want := func(responses ...string) {
		t.Helper()
		calls.Wait()
		slices.Sort(got)
		slices.Sort(responses)
		if !slices.Equal(got, responses) {
			t.Errorf("got %q, want %q", got, responses)
		}
		got = nil
	}
	ctx := within(t, testTimeout)

	// A batch delays neither those of other connections nor calls that need not wait.
	call(ctx, one, "first")
	first := <-started
	call(ctx, other, "second")
	second := <-started
	call(ctx, one, "now")
	call(ctx, one, "block")
	second.Finish(hello(second), nil)
	first.Finish(nil, errors.New("full"))
	want("hello now", "hello block", "hello second", "first: rpc error: code = Unknown desc = full")

	// Batches of any size, of which some calls or all fail.
	var responses []string
	const many = 50
	for i := range many {
		name := fmt.Sprint("client ", i)
		call(ctx, one, name)
		if responses = append(responses, "hello "+name); i%3 == 0 {
			responses[i] = name + ": rpc error: code = Unknown desc = failed"
		}
	}
	for came := 0; came < many; {
		b := <-started
		n, failed := b.Len(), 0
		came += n
		for i, name := range b.Messages() {
			var number int
			if fmt.Sscanf(string(name), "client %d", &number); number%3 == 0 {
				failed++
				b.Fail(i, errors.New("failed"))
			}
			if failed == n {
				break // the batch may be in use again
			}
		}
		if failed < n {
			b.Finish(hello(b), nil)
		}
	}
	want(responses...)

	// A canceled call ends when the source of results notices it.
	short, cancel := context.WithCancel(ctx)
	call(short, one, "short")
	canceled := <-started
	cancel()
	<-canceled.Context(0).Done()
	canceled.Fail(0, canceled.Context(0).Err())
	want("short: rpc error: code = Canceled desc = context canceled")

	// A server that stops waits for its batches.
	call(ctx, one, "last")
	last := <-started
	stopped := make(chan struct{})
	go func() {
		s.Stop()
		close(stopped)
	}()
	<-last.Context(0).Done()
	select {
	case <-stopped:
		t.Error("the server does not wait for the batch")
	default:
	}
	last.Finish(hello(last), nil)
	<-stopped
	calls.Wait()
}

// TestBatch_EndsDuringItsStart has all calls fail or finish before Start returns.
func TestBatch_EndsDuringItsStart(t *testing.T) {
	g := &greeter{}
	g.batcher.Start = func(b *rpc.Batch[string]) {
		if string(b.Messages()[0]) == "finish" {
			b.Finish(hello(b), nil)
			return
		}
		for i := range b.Len() {
			b.Fail(i, errors.New("failed"))
		}
	}
	s := rpc.New(rpc.Options{})
	grpc_testing.RegisterTestServiceServer(s, &service{})
	s.Handle(unaryCall, g.handle)
	addr := start(t, s)
	var clients sync.WaitGroup
	for _, name := range []string{"finish", "fail", "finish", "fail"} {
		client := grpc_testing.NewTestServiceClient(dial(t, addr))
		for range 4 {
			clients.Go(func() {
				for range 100 {
					r, err := client.UnaryCall(within(t, testTimeout), &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: []byte(name)}})
					if (err == nil) != (name == "finish") || err == nil && r.Username != "hello finish" {
						t.Errorf("%s: %v %v", name, r, err)
						return
					}
				}
			})
		}
	}
	clients.Wait()
}
