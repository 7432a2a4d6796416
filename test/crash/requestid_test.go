//go:build process

package crash

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/bench/load"
	"github.com/kvorum/kvorum/test/cputime"
)

// position waits until a member reports a position for request IDs, and returns it.
func (c *cluster) position(m *clusterMember) string {
	var trailer metadata.MD
	c.await("a position", func() bool {
		health := healthpb.NewHealthClient(m.client.ActiveConnection())
		_, err := health.Check(c.t.Context(), &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
		return err == nil && trailer[requestid.PositionHeader] != nil
	})
	return trailer[requestid.PositionHeader][0]
}

// keyedRequest is an HTTP request with an Idempotency-Key.
type keyedRequest struct{ id, line, condition, body string }

var memberFields = regexp.MustCompile(`"(member_id|raft_term)":"\d+"`)

// send repeats the request while the status is 503. It returns the status and the body, without the fields that depend on
// the member.
func (q keyedRequest) send(c *cluster, host string) (result string) {
	c.t.Helper()
	method, path, _ := strings.Cut(q.line, " ")
	c.await("a response to "+q.line, func() bool {
		r, _ := http.NewRequestWithContext(c.t.Context(), method, "http://"+host+path, strings.NewReader(q.body))
		r.Header.Set("Idempotency-Key", q.id)
		if name, value, ok := strings.Cut(q.condition, ": "); ok {
			r.Header.Set(name, value)
		}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		result = fmt.Sprintf("%d %s", response.StatusCode, memberFields.ReplaceAll(body, nil))
		return err == nil && response.StatusCode != http.StatusServiceUnavailable
	})
	return result
}

func (q keyedRequest) want(c *cluster, host, part string) string {
	c.t.Helper()
	got := q.send(c, host)
	if !strings.Contains(got, part) {
		c.t.Errorf("%+v at %s: got %s, want %s", q, host, got, part)
	}
	return got
}

func TestIdempotencyKey_IsConfirmedByTheResponse(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 1, clusterFlags)
	c.position(c.members[0])
	for _, host := range append(c.addresses(), c.proxy()) {
		for _, q := range []struct{ line, body, first, second string }{
			{"PUT /api/v1/kv?key=a", "1", requestid.Executed, requestid.Repeated},
			{"POST /api/v1/queues/mail", "job", requestid.Executed, requestid.Repeated},
			{"POST /v3/kv/put", `{"key":"YQ=="}`, requestid.Executed, requestid.Repeated},
			{"POST /v3/lease/revoke", `{"ID":404}`, requestid.Executed, requestid.Repeated},
			{"POST /v3/kv/range", `{"key":"YQ=="}`, "", ""},
			{"POST /api/v1/locks/a?limit=9", "", "", ""},
		} {
			method, path, _ := strings.Cut(q.line, " ")
			for _, want := range []string{q.first, q.second} {
				var got string
				c.await("a response to "+q.line, func() bool {
					r, _ := http.NewRequestWithContext(t.Context(), method, "http://"+host+path, strings.NewReader(q.body))
					r.Header.Set("Idempotency-Key", host+q.line)
					response, err := http.DefaultClient.Do(r)
					if err != nil {
						return false
					}
					defer response.Body.Close()
					got = response.Header.Get(requestid.ResultHeader)
					return response.StatusCode != http.StatusServiceUnavailable
				})
				if got != want {
					t.Errorf("%s at %s: the result is %q, want %q", q.line, host, got, want)
				}
			}
		}
	}
}

// The key that a command gives its job expires long before the record of its request.
func TestIdempotencyKey_OutlastsTheKeyOfAJob(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 1, clusterFlags)
	c.position(c.members[0])
	hosts := append(c.addresses(), c.proxy())
	added := keyedRequest{"added", "POST /api/v1/queues/mail?id=added&id_ttl=1", "", "first"}
	added.want(c, hosts[0], `201 {"id":1,`)
	var rejected []keyedRequest // their first attempts end between the two steps
	for _, host := range hosts {
		q := keyedRequest{host, "POST /api/v1/queues/full?max_length=1&id=" + host, "", "second"}
		keyedRequest{"fill " + host, "POST /api/v1/queues/full", "", ""}.want(c, host, "201 ")
		q.want(c, host, "429 ")
		rejected = append(rejected, q)
	}
	var revision int64
	c.await("the end of the key", func() bool {
		r, err := c.c.Get(t.Context(), "/kvorum/queues/mail/ids/added")
		if err == nil {
			revision = r.Header.Revision
		}
		return err == nil && r.Count == 0
	})

	for i, host := range hosts {
		added.want(c, host, `200 {"id":1,"duplicate":true}`)
		if _, err := c.c.Delete(t.Context(), "/kvorum/queues/full/", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		rejected[i].want(c, host, "201 ")
	}

	if _, err := c.c.Compact(t.Context(), revision+1); err != nil {
		t.Fatal(err)
	}
	added.want(c, hosts[0], `200 {"id":1,"duplicate":true}`)
}

func TestIdempotencyKey_RepeatsTheFirstOutcome(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, append([]string{"--autopilot=false"}, clusterFlags...))
	for _, m := range c.members {
		c.position(m)
	}
	hosts := append(c.addresses(), c.proxy())
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const key = " /api/v1/kv?key=a"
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
		outcomes[step.keyedRequest] = step.keyedRequest.want(c, hosts[i%len(hosts)], step.want)
	}
	job := keyedRequest{"job", "POST /api/v1/queues/mail", "", "hello"}
	job.want(c, hosts[0], `{"id":1,`)
	outcomes[job] = `200 {"id":1,"duplicate":true}`
	repeatAll := func() {
		t.Helper()
		for _, host := range hosts {
			for q, first := range outcomes {
				q.want(c, host, first)
			}
			keyedRequest{"job", job.line, "", "another body"}.want(c, host, fault.RequestIDReused.Text)
			keyedRequest{"swap", "PUT" + key, "", "2"}.want(c, host, fault.RequestIDReused.Text)
		}
	}
	repeatAll()

	// Repetitions need no space, and records survive a crash.
	c.killed(c.members...)()
	c.ready()
	alarms := pb.NewMaintenanceClient(c.c.ActiveConnection())
	must(alarms.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: c.members[0].id, Alarm: pb.AlarmType_NOSPACE}))
	repeatAll()
	keyedRequest{"new", "PUT" + key, "", ""}.want(c, hosts[3], fault.NoSpace.Text)
	must(c.c.AlarmDisarm(t.Context(), &clientv3.AlarmMember{}))
	c.wantEqual()

	must(c.c.Compact(t.Context(), 8))
	previous.want(c, hosts[3], fault.ResponseGone.Text)
	tooEarly.want(c, hosts[3], "412 ")
	lostSwap.want(c, hosts[3], "an earlier attempt of this transaction changed nothing")

	// Each user has its own IDs.
	for _, user := range []string{"root", "ann"} {
		must(c.c.UserAdd(t.Context(), user, "secret"))
		must(c.c.UserGrantRole(t.Context(), user, "root"))
	}
	anonymous := c.position(c.members[0])
	must(c.c.AuthEnable(t.Context()))
	for _, m := range c.members {
		c.await("a new position", func() bool { return c.position(m) != anonymous })
	}
	for _, host := range slices.Backward(hosts) {
		job.want(c, "root:secret@"+host, `{"id":2,`)
		job.want(c, "ann:secret@"+host, `{"id":3,`)
	}
}

// BenchmarkRequestIDs saturates two clusters of three members in turn with puts of 256 bytes from 512 callers: one with
// IDs and one without. Each has its own processes, so its CPU time includes its flushes and compactions. An iteration
// makes 25,000 puts in each; from the 16th on, new records displace old ones.
//
//	go test -tags process ./test/crash -run - -bench RequestIDs -benchtime 32x
func BenchmarkRequestIDs(b *testing.B) {
	const puts = 25_000
	flags := []string{"--quota-backend-bytes=-1"}
	plain, withIDs := newCluster(b, 3, flags), newCluster(b, 3, flags)
	elapsed := map[*cluster]float64{}
	for order := []*cluster{plain, withIDs}; b.Loop(); slices.Reverse(order) {
		for _, c := range order {
			o := load.Options{Addr: c.members[0].addr, Others: c.addresses()[1:], Conns: 8, Streams: 64, Requests: puts}
			if c == withIDs {
				o.Position = c.position(c.members[0])
			}
			r, err := load.Run(b.Context(), load.Put{Value: 256}, o)
			if err == nil {
				err = r.Err()
			}
			if err != nil {
				b.Fatal(err)
			}
			elapsed[c] += r.Elapsed.Seconds()
		}
	}
	total := float64(b.N * puts)
	b.ReportMetric(total/elapsed[plain], "plain-puts/s")
	b.ReportMetric(elapsed[plain]/elapsed[withIDs], "rate-ratio")
	b.ReportMetric(float64(plain.cpuTime())/total, "plain-cpu-ns/put")
	b.ReportMetric(float64(withIDs.cpuTime())/float64(plain.cpuTime()), "cpu-ratio")
}

// cpuTime returns the CPU time that all members have used.
func (c *cluster) cpuTime() (sum time.Duration) {
	for _, m := range c.members {
		used, err := cputime.Of(m.Process.Pid)
		if err != nil {
			c.t.Fatal(err)
		}
		sum += used
	}
	return sum
}
