package scenarios

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/format/followpb"
	"github.com/kvorum/kvorum/internal/format/releasekey"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/test/wait"
)

// addStandby adds a member of another cluster, which follows m0.
func (c *cluster) addStandby(name string, flags ...string) *member {
	return c.add(name, append(flags, "--follow="+c.members[0].url)...)
}

// startStandby returns a standby that has completed its first copy. A round trip to it takes 100 ms.
func (c *cluster) startStandby() *member {
	s := c.addStandby("standby")
	s.host.SetDistance(50 * time.Millisecond)
	s.start()
	s.awaitReady()
	wait.For(c.t, "the first copy", s.attractsClients)
	return s
}

// fetch returns the status code and the body of the response to a GET request.
func (m *member) fetch(path string) (int, string) {
	r, err := m.c.web.Get(m.url + path)
	must(m.c.t, err)
	var text strings.Builder
	must(m.c.t, r.Write(&text))
	return r.StatusCode, text.String()
}

// attractsClients reports whether the readiness probe or the gRPC health check passes.
func (m *member) attractsClients() bool {
	r, err := healthpb.NewHealthClient(m.dial()).Check(within(m.c.t), new(healthpb.HealthCheckRequest))
	must(m.c.t, err)
	code, _ := m.fetch("/readyz")
	return code == http.StatusOK || r.Status == healthpb.HealthCheckResponse_SERVING
}

func (m *member) promote(force bool) error {
	_, err := followpb.NewFollowClient(m.dial()).Promote(within(m.c.t), &followpb.PromoteRequest{Force: force})
	return err
}

func errorOf[T any](_ T, err error) error { return err }

func TestStandby_ServesOnlyDiagnosticsBeforeItsFirstCopy(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		ctx, first := within(t), c.addStandby("s0")
		second := c.addStandby("s1", "--join="+first.peerURL)
		connect := c.members[0].host.CutOff()
		for _, m := range []*member{first, second} {
			m.start()
			m.awaitReady()
		}
		conn := second.dial()
		snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, new(pb.SnapshotRequest))
		must(t, err)
		for name, err := range map[string]error{
			"read":     errorOf(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true})),
			"write":    errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})),
			"member":   errorOf(pb.NewClusterClient(conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{c.add("s2").peerURL}})),
			"alarm":    errorOf(pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE})),
			"snapshot": errorOf(snapshot.Recv()),
			"promote":  second.promote(true),
		} {
			if !strings.Contains(fmt.Sprint(err), "still copying") {
				t.Errorf("%s: %v", name, err)
			}
		}
		for path, want := range map[string]int{
			"/v2/keys/k": 503, "/v2/members": 503, "/api/v1/kv?key=k": 503, "/api/v1/services": 503, "/api/v1/quotas": 503,
			"/health": 503, "/livez": 200, "/metrics": 200, "/api/v1/cluster": 200, "/api/v1/findings": 200,
		} {
			if code, text := second.fetch(path); code != want {
				t.Errorf("%s: %s", path, text)
			}
		}
		if second.attractsClients() {
			t.Error("the standby is ready")
		}
		connect()
		wait.For(t, "the first copy", second.attractsClients)
		must(t, errorOf(c.client(second).Get(ctx, "k")))
	})
}

func TestStandby_SupersededSourceSendsItsClientsAway(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		ctx, source, standby := within(t), c.members[1], c.startStandby()
		lease, err := c.all.Grant(ctx, 600)
		must(t, err)
		renew := func() error {
			stream, err := pb.NewLeaseClient(source.dial()).LeaseKeepAlive(ctx)
			must(t, err)
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
			return errorOf(stream.Recv())
		}
		conn := source.dial()
		watch := watchFrom(ctx, t, conn, 2)
		must(t, standby.promote(false))
		if err := renew(); !strings.Contains(fmt.Sprint(err), "superseded") || source.attractsClients() {
			t.Errorf("the source is ready, or a renewal has the result %v", err)
		}
		if _, text := source.fetch("/api/v1/cluster"); !strings.Contains(text, `"superseded"`) || strings.Contains(text, "corrupt") {
			t.Errorf("the report: %s", text)
		}
		must(t, errorOf(c.all.Get(ctx, "health")))
		asProxy := metadata.AppendToOutgoingContext(ctx, rpc.Urgent, "true")
		if _, err := pb.NewKVClient(source.dial()).Range(asProxy, &pb.RangeRequest{Key: []byte("health")}); err == nil {
			t.Error("the source passes the check of a proxy")
		}

		address := func(m *member) netip.AddrPort { return netip.MustParseAddrPort(strings.TrimPrefix(m.url, "http://")) }
		c.clients.Redirect(map[netip.AddrPort]netip.AddrPort{address(source): address(standby)})
		if _, err := watch.Recv(); !strings.Contains(fmt.Sprint(err), "superseded") {
			t.Errorf("the watch has ended with %v", err)
		}
		must(t, errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})))

		c.clients.Redirect(nil)
		standby.kill()
		must(t, errorOf(c.all.AlarmDisarm(ctx, new(clientv3.AlarmMember))))
		wait.For(t, "the rollback", source.attractsClients)
		must(t, errors.Join(renew(), errorOf(c.all.Put(ctx, "k", ""))))
	})
}

func TestStandby_GetsRunningClientsOnceItsSourceHasNoQuorum(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		urls, leader := c.urls(), c.leader()
		followers, standby := c.others(leader), c.startStandby()
		running := c.program("", append(urls, standby.url)...)
		must(t, errors.Join(writeBothWays(t, running)...))
		must(t, standby.promote(true))
		promoted := c.client(standby)
		revision := func() int64 {
			r, err := promoted.Get(within(t), "k")
			must(t, err)
			return r.Header.Revision
		}
		before := revision()

		leader.kill()
		for range 10 {
			writeBothWays(t, running)
			time.Sleep(time.Second / 2)
		}
		writeBothWays(t, c.program("", append(urls, standby.url)...))
		if failures := writeBothWays(t, running); failures != nil || revision() != before {
			t.Errorf("after an election at the source, the standby has %d writes, and these have failed: %v", revision()-before, failures)
		}

		followers[0].kill()
		wait.For(t, "writes at the standby", func() bool { return writeBothWays(t, running) == nil })
		must(t, errors.Join(writeBothWays(t, c.program("", append(urls, standby.url)...))...))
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
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		const lock = releasekey.Root + "/app/" + releasekey.Marker + releasekey.Lock
		ctx := within(t)
		lease, err := c.all.Grant(ctx, 600)
		must(t, err)
		must(t, errorOf(c.all.Put(ctx, lock, "", clientv3.WithLease(lease.ID))))
		standby := c.startStandby()
		standby.host.Separate(c.members[0].host)
		lost, err := c.all.Put(ctx, "k", "lost")
		must(t, err)
		next, promoted := lost.Header.Revision+1, c.client(standby)
		early := watchFrom(ctx, t, standby.dial(), next)
		must(t, standby.promote(true))

		for _, watch := range []pb.Watch_WatchClient{early, watchFrom(ctx, t, standby.dial(), next)} {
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
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		ctx, standby := within(t), c.client(c.startStandby())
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
					lease, err = c.all.Grant(ctx, 10)
				}
				if err == nil {
					_, err = c.all.Put(ctx, key, "", clientv3.WithLease(lease.ID))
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
