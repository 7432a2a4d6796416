package client_test

import (
	"context"
	"errors"
	"log"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// TestMain starts the server of the examples.
func TestMain(m *testing.M) {
	server, err := kvorum.Start(context.Background(), kvorum.Config{Temporary: true})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	os.Setenv("KVORUM_ENDPOINTS", strings.Join(server.ClientURLs(), ","))
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got the error %v, want %v", got, want)
	}
}

func connect(t *testing.T, cluster *kvorumtest.Cluster, user, password string) *client.Client {
	c := must(client.New(client.Config{Endpoints: cluster.Endpoints(), Username: user, Password: password}))
	t.Cleanup(func() { c.Close() })
	return c
}

// start returns a cluster with the users root and guest, who has no permissions, and a client of root.
func start(t *testing.T) (*kvorumtest.Cluster, *client.Client) {
	t.Parallel()
	cluster, ctx := kvorumtest.Start(t, 1, "--bcrypt-cost=4"), t.Context()
	admin := cluster.Client()
	must(admin.UserAdd(ctx, "guest", "pw"))
	must(admin.UserAdd(ctx, "root", "pw"))
	must(admin.UserGrantRole(ctx, "root", "root"))
	must(admin.AuthEnable(ctx))
	return cluster, connect(t, cluster, "root", "pw")
}

func awaitInstances(t *testing.T, c *client.Client, n int) {
	t.Helper()
	wait.For(t, "the instances", func() bool { return len(must(c.Resolve(t.Context(), "web"))) == n })
}

func TestNewFromEnv_NamesTheInvalidVariable(t *testing.T) {
	for name, want := range map[string]string{
		"KVORUM_USER": "KVORUM_PASSWORD", "KVORUM_CACERT": "KVORUM_CACERT", "ETCDCTL_COMMAND_TIMEOUT": "ETCDCTL_COMMAND_TIMEOUT",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "x")
			if _, err := client.NewFromEnv(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestParts_ReportRejections(t *testing.T) {
	cluster, closed := start(t)
	closed.Close()
	for c, want := range map[*client.Client]error{
		connect(t, cluster, "guest", "pw"):    rpctypes.ErrPermissionDenied,
		connect(t, cluster, "guest", "wrong"): rpctypes.ErrAuthFailed,
		closed:                                client.ErrClosed,
	} {
		ctx := t.Context()
		_, err := c.Register(ctx, "web", client.Instance{Addr: ":80"}, nil)
		wantError(t, err, want)
		_, err = c.Pick(ctx, "web")
		wantError(t, err, want)
		_, err = client.Follow[config](ctx, c, "/c/", nil)
		wantError(t, err, want)
		_, err = c.Lock(ctx, "l", nil)
		wantError(t, err, want)
		_, err = c.Enqueue(ctx, "q", nil, nil)
		wantError(t, err, want)
		wantError(t, c.Work(ctx, "q", nil, nil), want)
	}
}

func TestRegister_FollowsHealthAndClose(t *testing.T) {
	cluster, c := start(t)
	other, ctx := connect(t, cluster, "root", "pw"), t.Context()
	light := must(other.Register(ctx, "web", client.Instance{Addr: ":80", Weight: 1}, nil))
	must(other.Register(ctx, "web", client.Instance{Addr: ":81", Weight: 9}, nil))
	awaitInstances(t, c, 2)
	picks := map[string]int{}
	for range 10_000 {
		picks[must(c.Pick(ctx, "web")).Addr]++
	}
	if n := picks["127.0.0.1:80"]; n < 700 || n > 1300 {
		t.Errorf("with the weights 1 and 9: %v", picks)
	}
	light.SetHealth(errors.New("overloaded"))
	awaitInstances(t, c, 1)
	light.SetHealth(nil)
	awaitInstances(t, c, 2)
	wantError(t, light.Close(), nil)
	awaitInstances(t, c, 1)
	other.Close()
	awaitInstances(t, c, 0)
	_, err := c.Pick(ctx, "web")
	wantError(t, err, client.ErrNoInstance)
}

func TestLock_EndsItsContextWhenLost(t *testing.T) {
	_, c := start(t)
	ctx := t.Context()
	first := must(c.Lock(ctx, "l", nil))
	_, err := c.Lock(ctx, "l", &client.LockOptions{NoWait: true})
	wantError(t, err, client.ErrLocked)
	must(c.Delete(ctx, "l/", clientv3.WithPrefix()))
	<-first.Context().Done()
	wantError(t, context.Cause(first.Context()), client.ErrLost)
	_, err = c.Leader(ctx, "l")
	wantError(t, err, client.ErrNoLeader)

	second := must(c.Lock(ctx, "l", nil))
	if second.Token() <= first.Token() || must(c.Txn(ctx).If(first.Fence()).Commit()).Succeeded {
		t.Error("the first holder is not fenced off")
	}
	wantError(t, first.Unlock(), client.ErrLost)
	c.Close()
	wantError(t, context.Cause(second.Context()), client.ErrClosed)
}

func TestWork_CountsFailuresButNotInterruptions(t *testing.T) {
	_, c := start(t)
	once := &client.EnqueueOptions{IdempotencyKey: "k"}
	if first, second := must(c.Enqueue(t.Context(), "q", nil, once)), must(c.Enqueue(t.Context(), "q", nil, once)); first != second {
		t.Error("the job was added twice")
	}
	var attempts []int
	for range 2 {
		ctx, stop := context.WithCancel(t.Context())
		wantError(t, c.Work(ctx, "q", func(ctx context.Context, job client.Job) error {
			attempts = append(attempts, job.Attempt)
			if job.Attempt > 1 {
				stop()
				<-ctx.Done()
			}
			return errors.New("failed")
		}, nil), nil)
		stop()
	}
	if !slices.Equal(attempts, []int{1, 2, 2}) {
		t.Errorf("attempts: %v", attempts)
	}
}

func TestParts_OutlastAnOutage(t *testing.T) {
	testenv.Full(t)
	cluster, c := start(t)
	ctx := t.Context()
	must(c.Register(ctx, "web", client.Instance{Addr: ":80"}, nil))
	awaitInstances(t, c, 1)
	held := must(c.Lock(ctx, "l", &client.LockOptions{TTL: 3 * time.Second}))
	must(c.Put(ctx, "k", "before the watch"))
	events := c.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-events

	cluster.Kill(0)
	must(c.Register(ctx, "web", client.Instance{Addr: "127.0.0.1:81"}, nil))
	<-held.Context().Done()
	wantError(t, context.Cause(held.Context()), client.ErrLost)
	awaitInstances(t, c, 1)
	enqueued := make(chan int64)
	go func() { enqueued <- must(c.Enqueue(ctx, "q", nil, nil)) }()

	cluster.Restart(0)
	<-enqueued
	awaitInstances(t, c, 2)
	must(c.Put(ctx, "k", "after"))
	if r := <-events; len(r.Events) != 1 || string(r.Events[0].Kv.Value) != "after" {
		t.Errorf("the watch has received %v", r)
	}
}
