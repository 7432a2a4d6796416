package members

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// Without the majority, requests that need it time out with etcd's error, and the others succeed. All work again when the
// majority is back.
func TestQuorumLoss_IsTemporary(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, last, key := within(t), c.Members[0], []byte("key")
		conn := last.User().Conn()
		kv, members := pb.NewKVClient(conn), pb.NewClusterClient(conn)
		must(t, errorOf(kv.Put(ctx, &pb.PutRequest{Key: key})))
		for _, m := range c.Others(last) {
			m.Kill()
		}
		wait.For(t, "the last member to lose its leader", func() bool { return last.Status().Leader == 0 })

		needQuorum := map[string]func() error{
			"get":         func() error { return errorOf(kv.Range(ctx, &pb.RangeRequest{Key: key})) },
			"put":         func() error { return errorOf(kv.Put(ctx, &pb.PutRequest{Key: key})) },
			"delete":      func() error { return errorOf(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})) },
			"member list": func() error { return errorOf(members.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})) },
		}
		stop := cluster.Repeatedly(500*time.Millisecond, func() {
			if r, err := kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true}); err != nil || len(r.Kvs) != 1 {
				t.Errorf("a serializable read: %v, %v", r, err)
			}
			if list, err := members.MemberList(ctx, &pb.MemberListRequest{}); err != nil || len(list.Members) != 3 {
				t.Errorf("the local list of members: %v, %v", list, err)
			}
		})
		var calls sync.WaitGroup
		for name, call := range needQuorum {
			calls.Go(func() {
				if s := status.Convert(call()); s.Code() != codes.Unavailable || s.Message() != fault.Timeout.Text {
					t.Errorf("%s without a quorum: %v", name, s)
				}
			})
		}
		calls.Wait()
		stop()

		c.StartAll()
		for name, call := range needQuorum {
			wait.For(t, name+" to succeed again", func() bool { return call() == nil })
		}
		c.AwaitEqual()
	})
}

func TestRollingRestart_ServesClients(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		store := c.Store()
		var written atomic.Int64
		stop := cluster.Repeatedly(20*time.Millisecond, func() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if _, err := store.Put(ctx, fmt.Sprint("key", written.Add(1)), ""); err != nil {
				t.Errorf("put %d: %v", written.Load(), err)
			}
		})
		for _, m := range c.Members {
			time.Sleep(time.Second)
			m.Stop()
			m.Start()
		}
		stop()
		c.AwaitEqual()
		r, err := store.Get(within(t), "key", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || r.Count != written.Load() {
			t.Errorf("after %d puts: %v, %v", written.Load(), r, err)
		}
	})
}

// TestV2_SurvivesLeaderChanges follows long polls at a member that dies, at one that stays while a leader is elected, and
// while there is no quorum.
func TestV2_SurvivesLeaderChanges(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: []string{"--enable-v2"}}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		stays, other := c.Others(leader)[0].User(), c.Others(leader)[1]
		put := func(value string) {
			wait.For(t, "a put", func() bool { return stays.Send("PUT /v2/keys/a?value="+value, "").Status/100 == 2 })
		}
		poll := func(u cluster.User, query string) <-chan cluster.Response {
			defer time.Sleep(100 * time.Millisecond) // until the member has the request
			return u.Later("GET /v2/keys/" + query)
		}
		want := func(poll <-chan cluster.Response, parts ...string) {
			t.Helper()
			r := <-poll
			for _, part := range parts {
				if !strings.Contains(r.Body, part) {
					t.Fatalf("a poll returns %d %s, want %s", r.Status, r.Body, part)
				}
			}
		}

		put("1")
		var first struct{ Node struct{ ModifiedIndex int } }
		read := leader.User().Want("GET /v2/keys/a?quorum=true", "", http.StatusOK, `"key":"/a","value":"1"`)
		must(t, json.Unmarshal([]byte(read.Body), &first))
		stays.Want("PUT /v2/keys/short?value=x&ttl=2", "", http.StatusCreated, "")

		// A poll at a killed member breaks. At another one it continues.
		broken, kept, expires := poll(leader.User(), "a?wait=true"), poll(stays, "a?wait=true"), poll(stays, "short?wait=true")
		leader.Kill()
		if r := <-broken; r.Status != 0 && r.Body != "" {
			t.Errorf("the poll at the killed member returns %d %s", r.Status, r.Body)
		}
		put("2")
		want(kept, `"action":"set"`, `"value":"2"`)
		want(expires, `"action":"expire"`, `"key":"/short"`)

		// The client continues at another member from the last index.
		index := first.Node.ModifiedIndex
		want(poll(other.User(), fmt.Sprint("a?wait=true&waitIndex=", index+1)), `"value":"2"`, fmt.Sprint(`"createdIndex":`, index))

		// Without a quorum, clients can still read and wait for what the member has.
		other.Kill()
		wait.For(t, "the loss of the leader", func() bool {
			return stays.Send("GET /v2/members/leader", "").Status == http.StatusServiceUnavailable
		})
		stays.Want("GET /v2/keys/a", "", http.StatusOK, "")
		kept = poll(stays, "a?wait=true")
		for _, request := range []string{"PUT /v2/keys/b?value=1", "GET /v2/keys/a?quorum=true"} {
			stays.Want(request, "", http.StatusInternalServerError,
				`"errorCode":300,"message":"Raft Internal Error","cause":"etcdserver: request timed out`)
		}
		other.Start()
		put("3")
		want(kept, `"value":"3"`, `"value":"2"`)
	})
}

// The members' verdict does not overrule what the command sees.
func TestStatus_FailsWhileAMemberIsUnreachable(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
		first, last, ctx := c.Members[0].User(), c.Members[2], within(t)
		exitCode := func() int {
			time.Sleep(100 * time.Millisecond)
			code, _, _ := first.Try("status --exit-code")
			return code
		}
		awaitHealth := func() { wait.For(t, "a healthy cluster", func() bool { return exitCode() == 0 }) }
		wantFailure := func(why string) {
			t.Helper()
			if code, out, errs := first.Try("status --exit-code"); code != 5 {
				t.Errorf("the exit code is %d %s:\n%s%s", code, why, out, errs)
			}
		}

		awaitHealth()
		store := first.Etcd()
		added, err := store.MemberAddAsLearner(ctx, []string{c.Add("learner").PeerURL})
		must(t, err)
		wantFailure("with a learner that has not started")
		must(t, errorOf(store.MemberRemove(ctx, added.Member.ID)))

		awaitHealth()
		last.Stop()
		wantFailure("right after a member has stopped")

		last.Flags = append(last.Flags, "--advertise-client-urls="+c.Add("absent").URL)
		last.Start()
		wait.For(t, "the members to agree", func() bool {
			time.Sleep(100 * time.Millisecond)
			var verdict struct{ Status struct{ ID string } }
			_, out, _ := first.Try("doctor -w json")
			return json.Unmarshal([]byte(out), &verdict) == nil && verdict.Status.ID == "healthy"
		})
		wantFailure("with a client URL that refuses connections")
	})
}
