package queues

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The repetition finds no job, which must not be taken for a job that a worker has finished.
func TestCancelJob_AfterALostResponse(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		for forgetsID, want := range map[bool]string{false: "true <nil>", true: "the job may have been canceled"} {
			isLost := false
			lose := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
				if !strings.HasSuffix(method, "/Txn") {
					return invoke(ctx, method, in, out, conn, o...)
				}
				if md, _ := metadata.FromOutgoingContext(ctx); forgetsID { // as a cutover does
					md.Delete(requestid.Header)
					ctx = metadata.NewOutgoingContext(ctx, md)
				}
				if err := invoke(ctx, method, in, out, conn, o...); err != nil || isLost {
					return err
				}
				isLost = true
				return status.Error(codes.Unavailable, "the response was lost")
			}
			config := c.User().Config()
			config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(lose)}
			p, err := client.New(config)
			must(t, err)
			defer p.Close()
			id, err := p.Enqueue(within(t), "mail", nil, nil)
			must(t, err)

			if got := fmt.Sprintln(p.CancelJob(within(t), "mail", id)); !isLost || !strings.Contains(got, want) {
				t.Errorf("got %s, want %s; a response was lost: %v", got, want, isLost)
			}
			c.User().Want("GET queues/mail", "", 200, `"waiting":0,`)
		}
	})
}
