package queues

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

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

// Such leases would use up the producer's allowance until they expire, and it could then add no job to any queue.
func TestCancelJob_LeavesNoLeaseBehind(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"ann": {"readwrite --queue mail", "readwrite --queue old"}})
		ann := c.Admin().As("ann")
		ann.Want("POST queues/mail?delay=24h", "canceled", 201, "")
		ann.Want("POST queues/mail?delay=48h", "canceled", 201, "")
		ann.Want("POST queues/mail?delay=48h", "shares that lease", 201, "")
		ann.Want("POST queues/old?delay=24h", "deleted", 201, "")
		ann.RunAll("lease grant 3600", "queues cancel mail 1", "queues cancel mail 2", "queues delete old")
		c.Admin().Exits(0, "found 4 leases", "lease list")

		time.Sleep(2*time.Minute + time.Second)
		c.Admin().Exits(0, "found 2 leases", "lease list")
		ann.Want("GET queues/mail", "", 200, `"waiting":0,"claimed":0,"delayed":1,`)
	})
}

func TestCancelJob_HonorsAnIdempotencyKey(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		const cancel = "DELETE queues/mail/jobs/1"
		u := c.User()
		u.Want("POST queues/mail", "", 201, "")
		for _, want := range []string{requestid.Executed, requestid.Repeated} {
			r := u.With("Idempotency-Key", "first").Want(cancel, "", 200, `"jobs":1`)
			if got := r.Header.Get("Kvorum-Idempotency"); got != want {
				t.Errorf("the result is %q, want %q", got, want)
			}
		}
		for range 2 {
			u.With("Idempotency-Key", "second").Want(cancel, "", 404, "has no job 1")
		}
	})
}
