package members

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestReplica_ServesEverythingWithoutAVote(t *testing.T) {
	testenv.Full(t)
	flags := slices.Concat(lenient, shortLog, []string{"--enable-v2"})
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: flags}, func(t *testing.T, c *cluster.Cluster) {
		ctx := within(t)
		flags := slices.Concat(flags, []string{"--replica", "--join=" + peerAddr(c.Members[0])})
		replica, small := c.Add("replica", flags...), c.Add("small", append(flags, "--quota-backend-bytes=1")...)
		c.StartAll() // although --max-learners is 1
		u, store := replica.User(), replica.User().Etcd()

		// Each write at a voter is in the replica's next linearizable read, and in its watch.
		events := store.Watch(ctx, "fresh", clientv3.WithRev(1))
		wantFresh := func(voter *cluster.Member, value string) {
			t.Helper()
			voter.User().Run("put fresh", value)
			if r, err := store.Get(ctx, "fresh"); err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value {
				t.Fatalf("the replica returns %v, %v; want %q", r, err, value)
			}
			if r := <-events; len(r.Events) != 1 || string(r.Events[0].Kv.Value) != value {
				t.Fatalf("the watch reports %v, %v; want %q", r.Events, r.Err(), value)
			}
		}
		for i := range 10 {
			wantFresh(c.Members[i%3], fmt.Sprint(i))
		}

		lease, err := store.Grant(ctx, 600)
		must(t, err)
		must(t, errorOf(store.Put(ctx, "k", "v", clientv3.WithLease(lease.ID))))
		must(t, errorOf(store.KeepAliveOnce(ctx, lease.ID)))
		u.Want("PUT /v2/keys/two?value=2", "", http.StatusCreated, "")
		u.Want("GET /v2/keys/two?quorum=true", "", http.StatusOK, `"value":"2"`)
		u.Want("POST locks/report?ttl=1", "", http.StatusOK, "token")
		u.Want("GET /readyz", "", http.StatusOK, "ok")
		u.Want("GET /metrics", "", http.StatusOK, "kvorum_server_is_replica 1")

		// Its quota stops only its own writes.
		wantFault(t, "a put beyond the replica's quota", errorOf(small.User().Etcd().Put(ctx, "k", "v")), fault.NoSpace)
		putKeys(t, c.Members[0], 1)

		// It never votes or leads.
		wantFault(t, "a promotion", errorOf(c.Store().MemberPromote(ctx, replica.ID())), fault.ReplicaPromotion)
		leader := c.Leader()
		wantFault(t, "a transfer of leadership", errorOf(leader.User().Etcd().MoveLeader(ctx, replica.ID())), fault.BadTransferee)
		synced := c.Members[0].User().Etcd()
		must(t, synced.Sync(ctx))
		if got := synced.Endpoints(); len(got) != 3 {
			t.Errorf("auto-sync uses %v", got)
		}

		// A failed replica is no failure of the cluster, and two of three voters remain a quorum.
		small.Kill()
		wait.For(t, "a healthy status", func() bool {
			time.Sleep(time.Second)
			code, out, _ := u.Try("status --exit-code -w json")
			return code == 0 && strings.Contains(out, `"role":"replica"`)
		})
		leader.Kill()
		voter := c.Others(leader)[0]
		awaitWrite(t, voter)
		wantFresh(voter, "after the leader's failure")

		// It leaves room for a learner, and ends when it is removed.
		must(t, errorOf(voter.User().Etcd().MemberAddAsLearner(ctx, []string{c.Add("learner").PeerURL})))
		remove(t, voter, replica)
	})
}
