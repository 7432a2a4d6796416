package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestCutover_EndsNoWorkerOrWaitingLock(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		source, standby := c.Members[1], c.StartStandby()
		p, done := source.User().Client(), make(chan string, 2)
		work := func(at *cluster.Member, queue string) (stop func()) {
			worker := at.User().Client()
			return cluster.KeepRunning(t, "the worker at the "+queue, func(ctx context.Context) error {
				return worker.Work(ctx, queue, func(context.Context, client.Job) error { done <- queue; return nil }, nil)
			})
		}
		for _, queue := range []string{"source", "standby"} {
			must(t, errorOf(p.Enqueue(within(t), queue, nil, nil)))
		}
		must(t, errorOf(p.Lock(within(t), "l", nil)))
		defer source.User().Start("lock", "l", "--ttl=5").Stop()
		defer standby.User().Start("lock", "l", "--ttl=5").Stop()
		defer work(standby, "standby")()
		time.Sleep(2 * time.Second)

		must(t, standby.Promote(false))
		defer source.User().Start("lock", "l", "--ttl=5").Stop()
		defer work(source, "source")()
		time.Sleep(15 * time.Second) // the leases of the source's clients expire

		source.RedirectTo(standby)
		promoted := standby.User().Etcd()
		wait.For(t, "both jobs, and three entries of the lock", func() bool {
			r, err := promoted.Get(within(t), "l/", clientv3.WithPrefix())
			return err == nil && r.Count == 3 && len(done) == 2
		})
	})
}

func TestCutover_HoldsTheWritesOfANewClientButNotOfACommand(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		source, standby := c.Members[0], c.StartStandby()
		must(t, standby.Promote(false))
		began := time.Now()
		source.User().Exits(1, "follow promote", "put k command")
		if took := time.Since(began); took > time.Second/2 {
			t.Errorf("the command has failed after %v", took)
		}

		defer time.AfterFunc(time.Second, func() { source.RedirectTo(standby) }).Stop()
		must(t, errorOf(source.User().Client().Put(within(t), "k", "program")))
		standby.User().Exits(0, "program", "get k")
	})
}

func TestStandby_ServesOnlyDiagnosticsBeforeItsFirstCopy(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, first := within(t), c.AddStandby("s0")
		second := c.AddStandby("s1", "--join="+first.PeerURL)
		connect := c.Members[0].Host.CutOff()
		for _, m := range []*cluster.Member{first, second} {
			m.Start()
		}
		conn := second.User().Conn()
		snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, new(pb.SnapshotRequest))
		must(t, err)
		for name, err := range map[string]error{
			"read":     errorOf(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true})),
			"write":    errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})),
			"member":   errorOf(pb.NewClusterClient(conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{c.Add("s2").PeerURL}})),
			"alarm":    errorOf(pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE})),
			"snapshot": errorOf(snapshot.Recv()),
			"promote":  second.Promote(true),
		} {
			if !strings.Contains(fmt.Sprint(err), "still copying") {
				t.Errorf("%s: %v", name, err)
			}
		}
		for path, want := range map[string]int{
			"/v2/keys/k": 503, "/v2/members": 503, "/api/v1/kv?key=k": 503, "/api/v1/services": 503, "/api/v1/quotas": 503,
			"/health": 503, "/livez": 200, "/metrics": 200, "/api/v1/cluster": 200, "/api/v1/findings": 200,
		} {
			if r := second.User().Send("GET "+path, ""); r.Status != want {
				t.Errorf("%s: %d %s", path, r.Status, r.Body)
			}
		}
		if second.AttractsClients() {
			t.Error("the standby is ready")
		}
		connect()
		wait.For(t, "the first copy", second.AttractsClients)
		must(t, errorOf(second.User().Etcd().Get(ctx, "k")))
	})
}

func TestStandby_SupersededSourceSendsItsClientsAway(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, source, standby := within(t), c.Members[1], c.StartStandby()
		lease, err := c.Store().Grant(ctx, 600)
		must(t, err)
		renew := func() error {
			stream, err := pb.NewLeaseClient(source.User().Conn()).LeaseKeepAlive(ctx)
			must(t, err)
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
			return errorOf(stream.Recv())
		}
		conn := source.User().Conn()
		watch := watchFrom(ctx, t, conn, 2)
		must(t, standby.Promote(false))
		if err := renew(); !strings.Contains(fmt.Sprint(err), "superseded") || source.AttractsClients() {
			t.Errorf("the source is ready, or a renewal has the result %v", err)
		}
		if text := source.User().Send("GET cluster", "").Body; !strings.Contains(text, `"superseded"`) || strings.Contains(text, "corrupt") {
			t.Errorf("the report: %s", text)
		}
		must(t, errorOf(c.Store().Get(ctx, "health")))
		asProxy := metadata.AppendToOutgoingContext(ctx, extension.UrgentHeader, "true")
		if _, err := pb.NewKVClient(source.User().Conn()).Range(asProxy, &pb.RangeRequest{Key: []byte("health")}); err == nil {
			t.Error("the source passes the check of a proxy")
		}

		source.RedirectTo(standby)
		if _, err := watch.Recv(); !strings.Contains(fmt.Sprint(err), "superseded") {
			t.Errorf("the watch has ended with %v", err)
		}
		must(t, errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})))

		c.Clients.Redirect(nil)
		standby.Kill()
		must(t, errorOf(c.Store().AlarmDisarm(ctx, new(clientv3.AlarmMember))))
		wait.For(t, "the rollback", source.AttractsClients)
		must(t, errors.Join(renew(), errorOf(c.Store().Put(ctx, "k", ""))))
	})
}

func TestStandby_GetsRunningClientsOnceItsSourceHasNoQuorum(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		urls, leader := c.URLs(), c.Leader()
		followers, standby := c.Others(leader), c.StartStandby()
		running := c.User().At(append(urls, standby.URL)...).Client()
		must(t, errors.Join(writeBothWays(t, running)...))
		must(t, standby.Promote(true))
		promoted := standby.User().Etcd()
		revision := func() int64 {
			r, err := promoted.Get(within(t), "k")
			must(t, err)
			return r.Header.Revision
		}
		before := revision()

		leader.Kill()
		for range 10 {
			writeBothWays(t, running)
			time.Sleep(time.Second / 2)
		}
		writeBothWays(t, c.User().At(append(urls, standby.URL)...).Client())
		if failures := writeBothWays(t, running); failures != nil || revision() != before {
			t.Errorf("after an election at the source, the standby has %d writes, and these have failed: %v", revision()-before, failures)
		}

		followers[0].Kill()
		wait.For(t, "writes at the standby", func() bool { return writeBothWays(t, running) == nil })
		must(t, errors.Join(writeBothWays(t, c.User().At(append(urls, standby.URL)...).Client())...))
	})
}

// watchFrom returns a stream with a confirmed watcher of the key k.
func watchFrom(ctx context.Context, t *testing.T, conn *grpc.ClientConn, revision int64) pb.Watch_WatchClient {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	must(t, err)
	must(t, stream.Send(resume.Create(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision})))
	must(t, errorOf(stream.Recv()))
	return stream
}

func TestStandby_ForcedPromotionContinuesLikeARestore(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		const lock = keyspace.Releases + "/app/" + keyspace.ReleaseMarker + keyspace.ReleaseLock
		ctx := within(t)
		lease, err := c.Store().Grant(ctx, 600)
		must(t, err)
		must(t, errorOf(c.Store().Put(ctx, lock, "", clientv3.WithLease(lease.ID))))
		standby := c.StartStandby()
		standby.Host.Separate(c.Members[0].Host)
		lost, err := c.Store().Put(ctx, "k", "lost")
		must(t, err)
		next, promoted := lost.Header.Revision+1, standby.User().Etcd()
		early := watchFrom(ctx, t, standby.User().Conn(), next)
		must(t, standby.Promote(true))

		for _, watch := range []pb.Watch_WatchClient{early, watchFrom(ctx, t, standby.User().Conn(), next)} {
			if r, err := watch.Recv(); r.GetCompactRevision() <= next {
				t.Errorf("a watcher that has seen a lost write receives %v, %v", r, err)
			}
		}
		if _, err := promoted.Get(ctx, "k", clientv3.WithRev(next-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("a read at the lost revision: %v", err)
		}
		if r, err := promoted.Get(ctx, lock); err != nil || r.Count != 0 {
			t.Errorf("the lock of the rollout: %v, %v", r, err)
		}
	})
}

// The source gets 1,000 puts a second, half of them with new leases that expire meanwhile. -duration sets the length.
func TestStandby_KeepsUpAtADistance(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, standby := within(t), c.StartStandby().User().Etcd()
		var writes sync.WaitGroup
		defer writes.Wait()
		const group = 100 // puts
		lags := make([]time.Duration, testenv.Duration(time.Second/2, time.Second, time.Minute)/time.Millisecond/group)
		for i := range len(lags) * group {
			time.Sleep(time.Millisecond)
			writes.Go(func() {
				lease, key := new(clientv3.LeaseGrantResponse), fmt.Sprint("k", i)
				var err error
				if i%2 == 1 {
					lease, err = c.Store().Grant(ctx, 10)
				}
				if err == nil {
					_, err = c.Store().Put(ctx, key, "", clientv3.WithLease(lease.ID))
				}
				if err == nil && i%group == group-1 {
					lags[i/group], err = timeUntilExists(ctx, standby, key)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		writes.Wait()
		lag := slices.Max(lags)
		t.Logf("the longest lag: %v", lag)
		if lag > 2*time.Second {
			t.Error("that exceeds 2 s")
		}
	})
}

func timeUntilExists(ctx context.Context, c *clientv3.Client, key string) (time.Duration, error) {
	for began := time.Now(); ; {
		if r, err := c.Get(ctx, key); err != nil || r.Count > 0 {
			return time.Since(began), err
		}
	}
}
