package keys

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A keyedRequest is an HTTP request with an Idempotency-Key, and perhaps a conditional header.
type keyedRequest struct{ id, line, condition, body string }

var memberFields = regexp.MustCompile(`"(member_id|raft_term)":"\d+"`)

// want sends the request, and requires a result that contains a text. The result is the status and the body, without the
// fields that depend on the member.
func (q keyedRequest) want(u cluster.User, text string) (result string) {
	u.T().Helper()
	u = u.With("Idempotency-Key", q.id)
	if name, value, ok := strings.Cut(q.condition, ": "); ok {
		u = u.With(name, value)
	}
	r := u.Send(q.line, q.body)
	result = fmt.Sprint(r.Status, " ", memberFields.ReplaceAllString(r.Body, ""))
	if !strings.Contains(result, text) {
		u.T().Errorf("%+v at %s: got %s, want %s", q, u.Addr(), result, text)
	}
	return result
}

// atEachServer returns an anonymous user of each member, and then of the proxy.
func atEachServer(c *cluster.Cluster) (all []cluster.User) {
	for _, m := range c.Members {
		all = append(all, m.User())
	}
	return append(all, c.Proxy.User())
}

func TestIdempotencyKey_IsConfirmedByTheResponse(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		for _, u := range atEachServer(c) {
			for _, q := range []struct{ line, body, first, second string }{
				{"PUT kv?key=a", "1", requestid.Executed, requestid.Repeated},
				{"POST queues/mail", "job", requestid.Executed, requestid.Repeated},
				{"POST /v3/kv/put", `{"key":"YQ=="}`, requestid.Executed, requestid.Repeated},
				{"POST /v3/lease/revoke", `{"ID":404}`, requestid.Executed, requestid.Repeated},
				{"POST /v3/kv/range", `{"key":"YQ=="}`, "", ""},
				{"POST locks/a?limit=9", "", "", ""},
			} {
				for _, want := range []string{q.first, q.second} {
					r := u.With("Idempotency-Key", u.Addr()+q.line).Send(q.line, q.body)
					if got := r.Header.Get(extension.ResultHeader); got != want || r.Status == 0 || r.Status >= 500 {
						t.Errorf("%s at %s: %d with the result %q, want %q", q.line, u.Addr(), r.Status, got, want)
					}
				}
			}
		}
	})
}

// The key that a command gives its job expires long before the record of its request.
func TestIdempotencyKey_OutlastsTheKeyOfAJob(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		ctx, users := within(t), atEachServer(c)
		added := keyedRequest{"added", "POST queues/mail?id=added&id_ttl=1", "", "first"}
		added.want(users[0], `201 {"id":1,`)
		var rejected []keyedRequest // their first attempts end between the two steps
		for _, u := range users {
			q := keyedRequest{u.Addr(), "POST queues/full?max_length=1&id=" + u.Addr(), "", "second"}
			keyedRequest{"fill " + u.Addr(), "POST queues/full", "", ""}.want(u, "201 ")
			q.want(u, "429 ")
			rejected = append(rejected, q)
		}
		var revision int64
		wait.For(t, "the end of the key", func() bool {
			time.Sleep(time.Second)
			r, err := c.Store().Get(ctx, "/kvorum/queues/mail/ids/added")
			must(t, err)
			revision = r.Header.Revision
			return r.Count == 0
		})
		for i, u := range users {
			added.want(u, `200 {"id":1,"duplicate":true}`)
			must(t, errorOf(c.Store().Delete(ctx, "/kvorum/queues/full/", clientv3.WithPrefix())))
			rejected[i].want(u, "201 ")
		}
		must(t, errorOf(c.Store().Compact(ctx, revision+1)))
		added.want(users[0], `200 {"id":1,"duplicate":true}`)
	})
}

func TestIdempotencyKey_RepeatsTheFirstOutcome(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true, Flags: []string{"--autopilot=false"}}, func(t *testing.T, c *cluster.Cluster) {
		ctx, users, proxied := within(t), atEachServer(c), c.Proxy.User()
		const key = " kv?key=a"
		previous := keyedRequest{"previous", "POST /v3/kv/put", "", `{"key":"YQ==","prev_kv":true}`}
		tooEarly := keyedRequest{"too early", "PUT" + key, "If-Match: *", "0"}
		lostSwap := keyedRequest{"lost swap", "POST /v3/kv/txn", "", `{"compare":[{"key":"YQ==","version":7}],
			"success":[{"request_put":{"key":"YQ=="}}],"failure":[{"request_range":{"key":"YQ=="}}]}`}
		outcomes := map[keyedRequest]string{}
		for i, step := range []struct {
			keyedRequest
			want string
		}{
			{tooEarly, "412 "},
			{lostSwap, "response_range"},
			{keyedRequest{"create", "PUT" + key, "If-None-Match: *", "1"}, `{"revision":2}`},
			{keyedRequest{"swap", "PUT" + key, `If-Match: "9", "2"`, "2"}, `{"revision":3}`},
			{keyedRequest{"delete", "DELETE" + key, "", ""}, `"deleted":true`},
			{keyedRequest{"größe", "PUT" + key, "", "3"}, `{"revision":5}`},
			{previous, `"value":"Mw=="`},
			{keyedRequest{"txn", "POST /v3/kv/txn", "", `{"compare":[{"key":"Yg=="}],"success":[{"request_put":{"key":"Yg=="}}]}`}, `"succeeded":true`},
			{keyedRequest{"any lease", "POST /v3/lease/grant", "", `{"TTL":600}`}, `"TTL":"600"`},
			{keyedRequest{"lease 7", "POST /v3/lease/grant", "", `{"ID":7,"TTL":600}`}, "200 "},
			{keyedRequest{"revoke", "POST /v3/lease/revoke", "", `{"ID":7}`}, "200 "},
		} {
			outcomes[step.keyedRequest] = step.keyedRequest.want(users[i%len(users)], step.want)
		}
		job := keyedRequest{"job", "POST queues/mail", "", "hello"}
		job.want(users[0], `{"id":1,`)
		outcomes[job] = `200 {"id":1,"duplicate":true}`
		repeatAll := func() {
			t.Helper()
			for _, u := range users {
				for q, first := range outcomes {
					q.want(u, first)
				}
				keyedRequest{"job", job.line, "", "another body"}.want(u, fault.RequestIDReused.Text)
				keyedRequest{"swap", "PUT" + key, "", "2"}.want(u, fault.RequestIDReused.Text)
			}
		}
		repeatAll()

		// Repetitions need no space, and records survive a crash.
		for _, m := range c.Members {
			m.Kill()
		}
		c.StartAll()
		time.Sleep(5 * time.Second) // until there is a leader, and the proxy has reconnected
		noSpace := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: c.Members[0].ID(), Alarm: pb.AlarmType_NOSPACE}
		must(t, errorOf(pb.NewMaintenanceClient(users[0].Conn()).Alarm(ctx, noSpace)))
		repeatAll()
		keyedRequest{"new", "PUT" + key, "", ""}.want(proxied, fault.NoSpace.Text)
		must(t, errorOf(c.Store().AlarmDisarm(ctx, &clientv3.AlarmMember{})))
		c.AwaitEqual()

		must(t, errorOf(c.Store().Compact(ctx, 8)))
		time.Sleep(time.Second) // until all members have applied it
		previous.want(proxied, fault.ResponseGone.Text)
		tooEarly.want(proxied, "412 ")
		lostSwap.want(proxied, "an earlier attempt of this transaction changed nothing")

		// Each user has its own IDs.
		c.EnableUsers(map[string][]string{"ann": {"readwrite --queue mail"}})
		time.Sleep(time.Second)
		for _, u := range slices.Backward(users) {
			job.want(u.As("root"), `{"id":2,`)
			job.want(u.As("ann"), `{"id":3,`)
		}
	})
}
