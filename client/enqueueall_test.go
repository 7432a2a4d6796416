package client_test

import (
	"context"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestEnqueueAll_RefusesOnlyWhatWasSurelyNotAdded(t *testing.T) {
	t.Parallel()
	var (
		denied  = status.Error(codes.Code(fault.PermissionRefused.Code), fault.PermissionRefused.Text)
		lost    = status.Error(codes.Code(fault.Timeout.Code), fault.Timeout.Text)
		broken  = status.Error(codes.Unknown, "the disk has failed")
		tooOld  = status.Error(codes.Unimplemented, "this server has no batches")
		isFull  = error(nil) // the response rejects the job
		members = kvorumtest.Start(t, 1)
	)
	for _, c := range []struct {
		name     string
		attempts []error // the ends of the batches, and then of the single enqueues
		want     client.EnqueueStatus
	}{
		{"denied", []error{denied}, client.JobRefused},
		{"full", []error{isFull}, client.JobRefused},
		{"broken", []error{broken}, client.JobUncertain},
		{"lost, then denied", []error{lost, denied}, client.JobUncertain},
		{"lost, then full", []error{lost, isFull}, client.JobUncertain},
		{"lost, then full as a single", []error{lost, tooOld, isFull}, client.JobUncertain},
		{"a single is full", []error{tooOld, isFull}, client.JobRefused},
		{"a single is broken", []error{tooOld, broken}, client.JobUncertain},
		{"a single is lost, then denied", []error{tooOld, lost, denied}, client.JobUncertain},
	} {
		attempts := c.attempts
		respond := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) (err error) {
			response, isEnqueue := out.(*queuepb.PutResponse)
			if !isEnqueue {
				return invoke(ctx, method, in, out, conn, o...)
			}
			full := &queuepb.Failure{HttpStatus: http.StatusTooManyRequests, Message: "the queue is full"}
			if in.(*queuepb.PutRequest).Job != nil {
				response.Rejection = full
			} else {
				response.Results = []*queuepb.PutResponse{{Rejection: full}}
			}
			err, attempts = attempts[0], attempts[1:]
			return err
		}
		producer, err := client.New(client.Config{Endpoints: members.Endpoints(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(respond)}})
		if err != nil {
			t.Fatal(err)
		}
		awaitRequestIDs(t, producer)
		results, err := producer.EnqueueAll(t.Context(), "q", []client.NewJob{{}})
		if err == nil || results[0].Status != c.want || len(attempts) > 0 {
			t.Errorf("%s: the result is %v, with %d attempts left; want %s", c.name, results, len(attempts), c.want)
		}
		producer.Close()
	}
}

// awaitRequestIDs returns once a client sends its jobs in batches.
func awaitRequestIDs(t *testing.T, c *client.Client) {
	wait.For(t, "a position", func() bool { return cluster.Of(c.Etcd()).HonorsRequestIDs(t.Context()) })
}
