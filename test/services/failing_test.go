package services

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The client's renewals still succeed, so they must leave out the instance.
func TestRegister_LetsAnUnhealthyInstanceExpireIfItCannotWrite(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		var failing atomic.Bool
		failTransactions := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
			if failing.Load() && method == pb.KV_Txn_FullMethodName {
				return rpctypes.ErrGRPCTimeout
			}
			return invoke(ctx, method, in, out, conn, o...)
		}
		u := c.User()
		config := u.Config()
		config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(failTransactions)}
		p, err := client.New(config)
		must(t, err)
		defer p.Close()
		r, err := p.Register(within(t), "web", client.Instance{ID: "n1", Addr: "10.0.0.1:80"}, nil)
		must(t, err)
		time.Sleep(services.DefaultTTL)
		u.Want("GET services/web?all", "", 200, `"status":"passing"`)

		failing.Store(true)
		defer failing.Store(false)
		r.SetHealth(errors.New("the disk is full"))
		time.Sleep(2 * services.DefaultTTL)
		u.Want("GET services/web?all", "", 200, `"status":"silent"`)
	})
}
