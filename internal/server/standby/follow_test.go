package standby_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// start runs a cluster that follows another one.
func start(t *testing.T, members int, source *kvorumtest.Cluster, flags ...string) *kvorumtest.Cluster {
	t.Helper()
	return kvorumtest.Start(t, members, append(flags, "--follow="+strings.Join(source.Endpoints(), ","))...)
}

func status(t *testing.T, c *clientv3.Client) *followpb.StatusResponse {
	t.Helper()
	r, err := followpb.NewFollowClient(c.ActiveConnection()).Status(t.Context(), new(followpb.StatusRequest), grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// awaitEqual waits until a cluster has everything that its source has, and compares their hashes.
func awaitEqual(t *testing.T, source, follower *clientv3.Client) {
	t.Helper()
	last := revision(t, source)
	wait.For(t, fmt.Sprint("revision ", last), func() bool {
		s := status(t, follower)
		return s.Source != "" && !s.Copying && s.Revision >= last
	})
	want := must(source.HashKV(t.Context(), source.Endpoints()[0], last))(t)
	var got *clientv3.HashKVResponse
	wait.For(t, "that revision at the first member, with the same compacted one", func() (ok bool) {
		var err error
		got, err = follower.HashKV(t.Context(), follower.Endpoints()[0], last)
		return err == nil && got.CompactRevision == want.CompactRevision
	})
	if got.Hash != want.Hash {
		t.Fatalf("at revision %d, compacted %d: hash %x, source %x", last, want.CompactRevision, got.Hash, want.Hash)
	}
}

func revision(t *testing.T, c *clientv3.Client) int64 {
	t.Helper()
	r, err := c.Get(t.Context(), "any")
	if err != nil {
		t.Fatal(err)
	}
	return r.Header.Revision
}

func must[T any](r T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
}

// change makes changes of all kinds: puts, deletions of ranges, and transactions.
func change(t *testing.T, c *clientv3.Client, round int) {
	t.Helper()
	put := func(i int) clientv3.Op { return clientv3.OpPut(fmt.Sprintf("k%d", i), fmt.Sprint(round)) }
	for i := range 10 {
		must(c.Do(t.Context(), put(i+round%10)))(t)
	}
	must(c.Txn(t.Context()).Then(put(20+round), clientv3.OpDelete("k1", clientv3.WithPrefix()), put(99)).Commit())(t)
}

func TestFollow_SameRevisionsThenPromotion(t *testing.T) {
	testenv.Parallel(t)
	source := kvorumtest.Start(t, 1)
	from := source.Client()
	for round := range 3 {
		change(t, from, round)
	}
	must(from.Compact(t.Context(), revision(t, from)-5))(t)
	lease := must(from.Grant(t.Context(), 600))(t).ID
	must(from.Put(t.Context(), "leased", "v", clientv3.WithLease(lease)))(t)

	follower := start(t, 3, source)
	to := follower.Client()
	awaitEqual(t, from, to)

	// Changes arrive, also at watchers.
	events := to.Watch(t.Context(), "new")
	must(from.Put(t.Context(), "new", "v"))(t)
	if r := <-events; len(r.Events) != 1 || r.Events[0].Kv.ModRevision != revision(t, from) {
		t.Fatalf("received %v at revision %d", r, revision(t, from))
	}
	for round := range 3 {
		change(t, from, 10+round)
	}
	awaitEqual(t, from, to)

	if _, err := to.Put(t.Context(), "a", "b"); err == nil || !strings.Contains(err.Error(), "follows "+source.Endpoints()[0]) {
		t.Fatalf("a write to the follower: %v", err)
	}
	session := must(from.Grant(t.Context(), 500))(t).ID // has no keys
	last := revision(t, from)
	r := must(followpb.NewFollowClient(to.ActiveConnection()).Promote(t.Context(), new(followpb.PromoteRequest)))(t)
	if r.Revision != last {
		t.Errorf("promoted at revision %d, want %d", r.Revision, last)
	}
	t.Logf("writes paused for %d ms", r.Paused)
	if _, err := from.Put(t.Context(), "a", "b"); err == nil {
		t.Error("the source accepts writes after the promotion")
	}
	if put := must(to.Put(t.Context(), "a", "b"))(t); put.Header.Revision != last+1 {
		t.Errorf("the first write has revision %d, want %d", put.Header.Revision, last+1)
	}
	for id, ttl := range map[clientv3.LeaseID]int64{lease: 600, session: 500} {
		if l := must(to.TimeToLive(t.Context(), id))(t); l.GrantedTTL != ttl {
			t.Errorf("lease %x has a TTL of %d, want %d", id, l.GrantedTTL, ttl)
		}
	}
	must(to.Revoke(t.Context(), lease))(t)
	if r := must(to.Get(t.Context(), "leased"))(t); len(r.Kvs) != 0 {
		t.Error("the key of a revoked lease exists")
	}
}

// TestFollow_CopiesAgain compacts the source beyond what the follower has seen. Keys that were
// deleted meanwhile have left no trace there.
func TestFollow_CopiesAgain(t *testing.T) {
	testenv.Parallel(t)
	source := kvorumtest.Start(t, 1)
	from := source.Client()
	follower := start(t, 1, source)
	change(t, from, 0)
	for _, key := range []string{"deleted", "deleted last", "created again", "kept"} {
		must(from.Put(t.Context(), key, "1"))(t)
	}
	awaitEqual(t, from, follower.Client())
	follower.Kill(0)

	change(t, from, 5)
	must(from.Delete(t.Context(), "deleted"))(t)
	must(from.Delete(t.Context(), "created again"))(t)
	at := must(from.Delete(t.Context(), "deleted last"))(t).Header.Revision
	must(from.Compact(t.Context(), at, clientv3.WithCompactPhysical()))(t)
	must(from.Put(t.Context(), "created again", "2"))(t)
	change(t, from, 7)

	follower.Restart(0)
	to := follower.Client()
	awaitEqual(t, from, to)
	for _, rev := range []int64{at, at + 1, 0} {
		a := must(from.Get(t.Context(), "", clientv3.WithFromKey(), clientv3.WithRev(rev)))(t)
		b := must(to.Get(t.Context(), "", clientv3.WithFromKey(), clientv3.WithRev(rev)))(t)
		if diff := cmp.Diff(a.Kvs, b.Kvs, protocmp.Transform()); diff != "" {
			t.Errorf("at revision %d: -source +follower:\n%s", rev, diff)
		}
	}
	if r := <-to.Watch(t.Context(), "", clientv3.WithFromKey(), clientv3.WithRev(at-1)); r.CompactRevision != at {
		t.Errorf("a watch from a compacted revision: %v", r)
	}
}

// TestFollow_SurvivesMembers writes to the source while the leaders of both clusters are killed.
func TestFollow_SurvivesMembers(t *testing.T) {
	t.Parallel()
	source := kvorumtest.Start(t, 3)
	follower := start(t, 3, source)
	write := func(round int) { change(t, source.Server(source.Leader()).Client(), round) }
	for round := range 3 {
		write(3 * round)
		killed := follower.Leader()
		follower.Kill(killed)
		write(3*round + 1)
		follower.Restart(killed)

		killed = source.Leader()
		source.Kill(killed)
		write(3*round + 2)
		source.Restart(killed)
	}
	awaitEqual(t, source.Server(source.Leader()).Client(), follower.Client())
}

// TestFollow_LeavesMemberWithoutLeader cuts off each member of the source in turn, and so also the one that serves the watch.
func TestFollow_LeavesMemberWithoutLeader(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	source := kvorumtest.Start(t, 3)
	to := start(t, 1, source).Client()
	change(t, source.Client(), 0)
	awaitEqual(t, source.Client(), to)
	for cutOff := range 3 {
		source.Partition(cutOff)
		from := source.Server((cutOff + 1) % 3).Client()
		var last int64
		wait.For(t, "a write to the majority", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r, err := from.Put(ctx, "cut off", fmt.Sprint(cutOff))
			if err == nil {
				last = r.Header.Revision
			}
			return err == nil
		})
		wait.For(t, "that write at the follower", func() bool {
			s := status(t, to)
			if strings.HasPrefix(s.Error, "watch:") {
				t.Fatalf("with member %d cut off, the follower has stopped: %s", cutOff, s.Error)
			}
			return s.Revision >= last
		})
	}
	source.Heal()
	awaitEqual(t, source.Client(), to)
}

// TestFollow_SurvivesKillsDuringCopies kills the follower again and again while it copies what has
// changed before the source was compacted.
func TestFollow_SurvivesKillsDuringCopies(t *testing.T) {
	t.Parallel()
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	source := kvorumtest.Start(t, 1)
	from := source.Client()
	value := strings.Repeat("v", 30<<10) // so that a copy takes several commands
	follower := start(t, 1, source)
	for range 6 {
		follower.Kill(0)
		for range 150 {
			key := fmt.Sprint("k", r.IntN(200))
			if r.IntN(4) == 0 {
				must(from.Delete(t.Context(), key, clientv3.WithPrefix()))(t)
			} else {
				must(from.Put(t.Context(), key, value))(t)
			}
		}
		must(from.Compact(t.Context(), revision(t, from)-r.Int64N(50)))(t)
		follower.Restart(0)
		time.Sleep(time.Duration(r.IntN(100)) * time.Millisecond)
	}
	awaitEqual(t, from, follower.Client())
}

func TestFollow_Users(t *testing.T) {
	t.Parallel()
	source := kvorumtest.Start(t, 1, "--bcrypt-cost=4")
	follower := start(t, 1, source, "--follow-user=root:secret")
	from := source.Client()
	must(from.UserAdd(t.Context(), "root", "secret"))(t)
	must(from.UserGrantRole(t.Context(), "root", "root"))(t)
	must(from.AuthEnable(t.Context()))(t)
	wait.For(t, "a login with the new password", func() bool {
		_, err := follower.Client().Authenticate(t.Context(), "root", "secret")
		return err == nil
	})
	if _, err := follower.Client().Get(t.Context(), "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without a user: %v", err)
	}
}

func TestFollow_PromotionByForce(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	source := kvorumtest.Start(t, 1)
	follower := start(t, 1, source)
	from, to := source.Client(), follower.Client()
	change(t, from, 0)
	lease := must(from.Grant(t.Context(), 2))(t).ID
	must(from.KeepAlive(t.Context(), lease))(t) // its end would change the revision of the source
	must(from.Put(t.Context(), "leased", "v", clientv3.WithLease(lease)))(t)
	awaitEqual(t, from, to)
	last := revision(t, from)
	source.Kill(0)
	wait.For(t, "an error in the status", func() bool { return status(t, to).Error != "" })

	promote := func(force bool) (*followpb.PromoteResponse, error) {
		return followpb.NewFollowClient(to.ActiveConnection()).Promote(t.Context(), &followpb.PromoteRequest{Force: force})
	}
	if _, err := promote(false); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("promotion without the source: %v", err)
	}
	if r := must(promote(true))(t); r.Revision != last+1e9 || r.Before.GetSource() != source.Endpoints()[0] {
		t.Errorf("promoted: %v; want revision %d", r, last+1e9)
	}
	must(to.Put(t.Context(), "a", "b"))(t)
	wait.For(t, "the end of the lease", func() bool { return len(must(to.Get(t.Context(), "leased"))(t).Kvs) == 0 })
	follower.Restart(0)
	must(to.Put(t.Context(), "a", "c"))(t) // --follow has no effect any more
}
