package kvorumtest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// command runs a command line until it succeeds, since a new cluster needs a moment to raise its format.
func command(t *testing.T, endpoint, line string) string {
	t.Helper()
	var out bytes.Buffer
	wait.For(t, line, func() bool {
		out.Reset()
		root := clientcmd.New("kvorum")
		root.SetOut(&out)
		root.SetErr(&out)
		root.SetArgs(strings.Fields("--dial-timeout=30s --endpoints=" + endpoint + " " + line))
		code := clientcmd.Run(t.Context(), root)
		t.Logf("kvorum %s\n%s", line, &out)
		return code == 0
	})
	return out.String()
}

func rejected(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

func TestQuota_AffectsOnlyItsPrefix(t *testing.T) {
	t.Parallel()
	cluster, ctx := kvorumtest.Start(t, 1, "--enable-v2=true", "--auto-compaction-when-full=false"), within(t, 2*time.Minute)
	c, url := cluster.Client(), cluster.Endpoints()[0]
	if out := command(t, url, "quota set /shop/ --bytes 10KiB --keys 100"); !strings.Contains(out, "compaction is off") {
		t.Errorf("no warning: %s", out)
	}
	value := strings.Repeat("x", 1000)
	var err error
	puts := -1
	for ; err == nil && puts < 20; puts++ {
		_, err = c.Put(ctx, "/shop/a", value)
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) || puts != 9 {
		t.Fatalf("after %d puts: %v", puts, err)
	}
	command(t, url, "quota set /shop/ --bytes 1KiB")
	cluster.Kill(0)
	cluster.Restart(0)
	if out := command(t, url, "quota list"); !strings.Contains(out, "/shop/") || !strings.Contains(out, "100") {
		t.Errorf("list: %s", out)
	}

	_, err = c.Txn(ctx).Then(clientv3.OpPut("/shop/b", "")).Commit()
	rejected(t, "txn", err, "space exceeded")
	_, err = lockpb.NewLockClient(c.ActiveConnection()).Lock(ctx, &lockpb.LockRequest{Name: []byte("/shop/lock")})
	rejected(t, "lock", err, "space exceeded")
	for path, body := range map[string]string{"/v2/keys/shop": "value=1", "/v3/kv/put": `{"key":"L3Nob3AvYg=="}`} {
		r, err := http.Post(url+path, "application/x-www-form-urlencoded", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(r.Body)
		r.Body.Close()
		rejected(t, path, errors.New(string(text)), "space exceeded")
	}
	_, errOther := c.Put(ctx, "/other/a", value)
	deleted, errDelete := c.Delete(ctx, "/shop/a")
	alarms, errAlarms := c.AlarmList(ctx)
	if err := errors.Join(errOther, errDelete, errAlarms); err != nil || len(alarms.Alarms) > 0 {
		t.Fatal(err, alarms)
	}
	if _, err := c.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(ctx, "/shop/a", "small"); err != nil {
		t.Errorf("after the compaction: %v", err)
	}
	command(t, url, "quota delete /shop/")
	if _, err := c.Put(ctx, "/shop/a", value+value); err != nil {
		t.Errorf("without the quota: %v", err)
	}
}

func TestUser_IsLimitedSuspendedAndDeletedOnAllMembers(t *testing.T) {
	t.Parallel()
	cluster, ctx := kvorumtest.Start(t, 3, "--bcrypt-cost=4"), within(t, 2*time.Minute)
	urls := cluster.Endpoints()
	for _, line := range []string{"user add root:p", "user add bob:p", "user grant-role bob root", "auth enable"} {
		command(t, urls[0], line)
	}
	admin := func(line string) { command(t, urls[0], "--user root:p "+line) }
	bob, err := clientv3.New(clientv3.Config{Endpoints: urls[1:2], Username: "bob", Password: "p", Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer bob.Close()
	admin("quota set --for-user bob --leases 2")
	var leases []int64
	for range 2 {
		l, err := bob.Grant(ctx, 600)
		if err != nil {
			t.Fatal(err)
		}
		leases = append(leases, int64(l.ID))
	}
	_, err = bob.Grant(ctx, 600)
	rejected(t, "third lease", err, "quota of leases")

	for round, step := range []struct{ command, text string }{
		{"user suspend bob", "suspended"}, {"user delete bob", "permission denied"},
	} {
		// An idle watch stream, and a call that waits for a lock.
		ended, name := make(chan error, 2), fmt.Append(nil, "lock", round)
		stream, err := pb.NewWatchClient(bob.ActiveConnection()).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
				CreateRequest: &pb.WatchCreateRequest{Key: []byte("idle")},
			}})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		lock := func(ctx context.Context, lease int64) error {
			_, err := lockpb.NewLockClient(bob.ActiveConnection()).Lock(ctx, &lockpb.LockRequest{Name: name, Lease: lease})
			return err
		}
		if err = errors.Join(err, lock(ctx, leases[0])); err != nil {
			t.Fatal(err)
		}
		go func() { ended <- lock(ctx, leases[1]) }()
		go func() {
			for {
				if _, err := stream.Recv(); err != nil {
					ended <- err
					return
				}
			}
		}()
		wait.For(t, "the second lock call", func() bool {
			r, err := bob.Get(ctx, string(name), clientv3.WithPrefix())
			return err == nil && r.Count == 2
		})
		admin(step.command)
		rejected(t, step.command, <-ended, step.text)
		rejected(t, step.command, <-ended, step.text)
		if _, err := bob.KeepAliveOnce(ctx, clientv3.LeaseID(leases[0])); err == nil {
			t.Errorf("%s: the lease was renewed", step.command)
		}
		if round == 0 {
			_, err = bob.Get(ctx, "a")
			rejected(t, "get", err, step.text)
			_, err = bob.Authenticate(ctx, "bob", "p")
			rejected(t, "login", err, step.text)
			admin("user resume bob")
			if _, err := bob.Put(ctx, "a", "b"); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestQuota_LimitsTheWatchersOfAUser(t *testing.T) {
	t.Parallel()
	urls, ctx := kvorumtest.Start(t, 1, "--bcrypt-cost=4").Endpoints(), within(t, 2*time.Minute)
	for _, line := range []string{"user add root:p", "quota set --for-user root --watchers 2", "auth enable"} {
		command(t, urls[0], line)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: urls, Username: "root", Password: "p", Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// The watchers with which agents follow releases leave those for their folders, and are limited too.
	for _, prefix := range []string{"/kvorum/releases//k/.release/state/", "/k/"} {
		for i := range 2 {
			if r := <-c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()); !r.Created || r.Err() != nil {
				t.Fatalf("watcher %d of %s: %+v", i, prefix, r)
			}
		}
		third := <-c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		rejected(t, "third watcher of "+prefix, third.Err(), "quota of watchers")
	}
}

func TestQuota_ReachesAFollowingCluster(t *testing.T) {
	t.Parallel()
	source := kvorumtest.Start(t, 1).Endpoints()[0]
	command(t, source, "quota set /before/ --keys 1")
	standby := kvorumtest.Start(t, 1, "--follow="+source)
	wait.For(t, "the first copy", func() bool {
		_, err := standby.Client().Get(t.Context(), "any")
		return err == nil
	})
	follower := standby.Endpoints()[0]
	has := func(prefix string) func() bool {
		return func() bool { return strings.Contains(command(t, follower, "quota list"), prefix) }
	}
	wait.For(t, "the first quota", has("/before/"))
	command(t, source, "quota set /after/ --keys 1")
	wait.For(t, "the second quota", has("/after/"))
}
