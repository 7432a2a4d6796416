package members

import (
	"context"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A token that is older than its TTL and in use on one member is valid on the others, also on one that restarts. One
// that is idle expires on all.
func TestToken_IsValidOnEveryMemberWhileInUse(t *testing.T) {
	const ttl = 4 * time.Second
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: []string{"--auth-token-ttl=" + ttl.String()}}, func(t *testing.T, c *cluster.Cluster) {
		ctx, cancel := context.WithCancel(within(t))
		var user sync.WaitGroup
		defer user.Wait()
		defer cancel()
		_, err := c.Store().UserAdd(ctx, "root", "password")
		must(t, err)
		_, err = c.Store().UserGrantRole(ctx, "root", "root")
		must(t, err)
		_, err = c.Store().AuthEnable(ctx)
		must(t, err)
		logIn := func() string {
			r, err := c.Store().Authenticate(ctx, "root", "password")
			must(t, err)
			return r.Token
		}
		get := func(conn *grpc.ClientConn, token string) error {
			_, err := kvstore.NewStore(router.WithToken(conn, token)).KV.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			return err
		}
		idle, used, first := logIn(), logIn(), c.Members[0].User().Conn()
		user.Go(func() {
			for pause.For(ctx, ttl/100) {
				if err := get(first, used); kvstore.NeedsLogin(err) {
					t.Errorf("the token in use: %v", err)
					return
				}
			}
		})
		time.Sleep(ttl + ttl/10)

		for _, restart := range []bool{false, true} {
			if restart {
				c.Members[1].Restart()
			}
			second, third := c.Members[1].User().Conn(), c.Members[2].User().Conn()
			wait.For(t, "the other members to accept an old token", func() bool { return get(second, used) == nil && get(third, used) == nil })
			for _, m := range c.Members {
				if err := get(m.User().Conn(), idle); !kvstore.Is(err, rpctypes.ErrInvalidAuthToken) {
					t.Errorf("the idle token on %s: %v", m.Name, err)
				}
			}
		}
	})
}
