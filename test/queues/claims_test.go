package queues

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// These tests check that a handler runs for as long as its worker has the claim of the job, and no longer.

const claimTTL = 10 * time.Second

// startEndlessWorker starts a worker whose handler runs until it is canceled. The channel receives the context of each handler.
func startEndlessWorker(t *testing.T, p *client.Client, ttl time.Duration) (handlers <-chan context.Context, stop func()) {
	started := make(chan context.Context, 10)
	return started, cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
		return p.Work(ctx, "mail", func(ctx context.Context, _ client.Job) error {
			started <- ctx
			<-ctx.Done()
			return context.Cause(ctx)
		}, &client.WorkOptions{TTL: ttl})
	})
}

func awaitHandler(t *testing.T, handlers <-chan context.Context) context.Context {
	t.Helper()
	select {
	case ctx := <-handlers:
		return ctx
	case <-time.After(3 * claimTTL):
		t.Fatal("the worker has received no job")
		return nil
	}
}

func TestWorker_StopsBeforeItsSuccessorStartsWhenCutOff(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		follower, atLeader := c.Others(c.Leader())[0], c.Leader().User().Client()
		handlers, stop := startEndlessWorker(t, follower.User().Client(), claimTTL)
		defer stop()
		time.Sleep(claimTTL / 2) // the response reports this wait, which the worker must not count twice
		cluster.Must(t, cluster.ErrorOf(atLeader.Enqueue(cluster.Within(t), "mail", nil, nil)))
		first := awaitHandler(t, handlers)

		heal := follower.CutOff()
		defer heal()
		successors, stopSuccessor := startEndlessWorker(t, atLeader, claimTTL)
		defer stopSuccessor()
		awaitHandler(t, successors)
		if cause := context.Cause(first); !errors.Is(cause, client.ErrLost) {
			t.Errorf("when its successor starts, the first handler's context has the cause %v, want %v", cause, client.ErrLost)
		}
	})
}

func TestWorker_StopsWhenItsClaimIsDeleted(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		p := c.User().Client()
		cluster.Must(t, cluster.ErrorOf(p.Enqueue(cluster.Within(t), "mail", nil, nil)))
		handlers, stop := startEndlessWorker(t, p, claimTTL)
		defer stop()
		handler := awaitHandler(t, handlers)

		claims, err := c.Store().Delete(cluster.Within(t), "/kvorum/queues/mail/claims/", clientv3.WithPrefix())
		if err != nil || claims.Deleted != 1 {
			t.Fatalf("deleting the claim has returned %v, %v", claims, err)
		}
		time.Sleep(claimTTL / 5) // two renewals
		if cause := context.Cause(handler); !errors.Is(cause, client.ErrLost) {
			t.Errorf("the handler's context has the cause %v, want %v", cause, client.ErrLost)
		}
	})
}

func TestWorker_RenewsItsClaimWithItsOwnTTL(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		const ttl = 10 * time.Minute // its renewals are further apart than the default TTL
		u := c.User()
		u.Run("enqueue mail job")
		handlers, stop := startEndlessWorker(t, u.Client(), ttl)
		defer stop()
		awaitHandler(t, handlers)
		time.Sleep(2*ttl/10 - time.Second) // just before the second renewal
		u.Want("GET queues/mail", "", 200, `"waiting":0,"claimed":1,`)
	})
}

// If it returned such a job as unstarted instead, a worker whose takes are always that slow would run none.
func TestWorker_RenewsAClaimThatArrivesLate(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		delayClaims := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
			err := invoke(ctx, method, in, out, conn, o...)
			if r, ok := out.(*queuepb.TakeResponse); ok && r.Receipt != "" {
				time.Sleep(claimTTL * 8 / 10)
			}
			return err
		}
		u := c.User()
		u.Run("enqueue mail job")
		config := u.Config()
		config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(delayClaims)}
		p, err := client.New(config)
		cluster.Must(t, err)
		defer p.Close()
		handlers, stop := startEndlessWorker(t, p, claimTTL)
		defer stop()
		handler := awaitHandler(t, handlers)
		time.Sleep(claimTTL)
		if cause := context.Cause(handler); cause != nil {
			t.Errorf("the handler was canceled: %v", cause)
		}
	})
}
