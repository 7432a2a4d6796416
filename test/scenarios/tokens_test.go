package scenarios

import (
	"context"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/serve/router"
	"github.com/kvorum/kvorum/test/wait"
)

// A token that is older than its TTL and in use on one member is valid on the others, also on one that restarts. One
// that is idle expires on all.
func TestToken_IsValidOnEveryMemberWhileInUse(t *testing.T) {
	const ttl = 4 * time.Second
	withCluster(t, []string{"--auth-token-ttl=" + ttl.String()}, func(t *testing.T, c *cluster) {
		ctx, cancel := context.WithCancel(within(t))
		var user sync.WaitGroup
		defer user.Wait()
		defer cancel()
		_, err := c.all.UserAdd(ctx, "root", "password")
		must(t, err)
		_, err = c.all.UserGrantRole(ctx, "root", "root")
		must(t, err)
		_, err = c.all.AuthEnable(ctx)
		must(t, err)
		logIn := func() string {
			r, err := c.all.Authenticate(ctx, "root", "password")
			must(t, err)
			return r.Token
		}
		get := func(conn *grpc.ClientConn, token string) error {
			_, err := coord.NewStore(router.WithToken(conn, token)).KV.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			return err
		}
		idle, used, first := logIn(), logIn(), c.members[0].dial()
		user.Go(func() {
			for pause.For(ctx, ttl/100) {
				if err := get(first, used); coord.NeedsLogin(err) {
					t.Errorf("the token in use: %v", err)
					return
				}
			}
		})
		time.Sleep(ttl + ttl/10)

		for _, restart := range []bool{false, true} {
			if restart {
				c.members[1].restart()
			}
			second, third := c.members[1].dial(), c.members[2].dial()
			wait.For(t, "the other members to accept an old token", func() bool { return get(second, used) == nil && get(third, used) == nil })
			for _, m := range c.members {
				if err := get(m.dial(), idle); !coord.Is(err, rpctypes.ErrInvalidAuthToken) {
					t.Errorf("the idle token on %s: %v", m.name, err)
				}
			}
		}
	})
}
