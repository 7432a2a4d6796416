//go:build process && unix

package locks

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestUsers_ThroughProxy(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Proxy: true})
	c.EnableUsers(map[string][]string{"ann": {"readwrite --prefix mine/", "readwrite --prefix /kvorum/queues/mine/"}})
	root, anonymous := c.Admin(), c.User()
	root.Run("user add eve:pw")
	ann, eve := anonymous.As("ann"), anonymous.As("eve")

	anonymous.Want("POST locks/mine", "", 401, "")
	eve.Want("POST locks/mine", "", 403, "")
	held := ann.Want("POST locks/mine?ttl=600", "", 200, "") // without the permission for the key that describes her
	root.Want("POST locks/mine", "", 409, "")
	root.Want("POST locks/secret?ttl=600", "", 200, "")
	ann.Match("GET locks", "", 200, `^{"locks":\[\],"complete":false}`)
	root.Match("GET locks", "", 200, `"name":"mine".*"name":"secret".*"complete":true`)
	eve.Want("DELETE locks/mine/"+held.Field("id"), "", 403, "")
	waiter := ann.Start("lock mine echo runs")
	ann.Await("GET locks/mine", `"waiting":1`)
	ann.Want("PUT locks/mine/"+held.Field("id"), "", 200, "")
	ann.Want("DELETE locks/mine/"+held.Field("id"), "", 204, "")
	waiter.Ends(0, "^runs\n$")
	eve.Start("lock mine echo never").Ends(10, "(?s)permission denied\n.*grant-permission \\S+ readwrite --lock mine\n")
	for _, line := range []string{"enqueue mine job", "queues show mine"} {
		eve.Start(line).Ends(10, "(?s)permission denied\n.* --queue mine\n")
	}
	eve.Start("queues").Ends(10, "(?s)permission denied\n.*the proxy's own user needs read permission on the prefix /kvorum/queues/.\n$")

	taken := ann.Later("POST queues/mine/take?wait=2m&ttl=600")
	eve.Want("POST queues/mine/take", "", 403, "")
	eve.Want("POST queues/mine", "", 403, "")
	eve.Start("work mine cat").Ends(10, "permission denied")
	root.Want("POST queues/mine", "first", 201, "")
	claim := (<-taken).Claim("mine")
	eve.Want("DELETE "+claim, "", 403, "")
	ann.Want("DELETE "+claim, "", 204, "")
	ann.Run("enqueue mine second")
	ann.Start("work mine --drain cat").Ends(0, "^second$")
	ann.Start("queues show mine").Ends(0, `\nmine +0 `)
}

func TestMetrics_NameLocksOnlyForMonitoringRoles(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Secure: true, Proxy: true, Grants: []string{"readwrite --lock invoice"}}, func(t *testing.T, c *cluster.Cluster) {
		app := c.Members[0].User().As("app")
		c.User().Want("POST locks/invoice?ttl=600", "", 200, "")
		wait.For(t, "the name of the lock", func() bool {
			return strings.Contains(app.As("root").Want("GET /metrics", "", 200, "").Body, `kvorum_lock_waiters{lock="invoice"} 0`)
		})
		const total = "\nkvorum_lock_holders 1\n"
		for caller, r := range map[string]cluster.Response{
			"an anonymous caller": app.As("").Want("GET /metrics", "", 200, total),
			"an ordinary user":    app.Want("GET /metrics", "", 200, total),
			"a wrong password":    app.As("").With("Authorization", "Basic cm9vdDp4").Want("GET /metrics", "", 200, total),
			"a proxy's caller":    c.User().As("").Want("GET /metrics", "", 200, ""),
		} {
			if strings.Contains(r.Body, "invoice") {
				t.Errorf("%s gets the name", caller)
			}
		}
	})
}

func TestMetrics_ShowLocksAndQueues(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	s.Start("lock backup --ttl 600 sleep 600")
	s.Want("POST queues/mail", "job", 201, "")
	wait.For(t, "the metrics", func() bool {
		text := s.Want("GET /metrics", "", 200, "").Body
		for _, want := range []string{
			`kvorum_lock_holders{command="sleep",host=`, `kvorum_lock_waiters{lock="backup"} 0`,
			`kvorum_queue_jobs{queue="mail",state="waiting"} 1`, `kvorum_queue_oldest_job_seconds{queue="mail"}`,
		} {
			if !strings.Contains(text, want) {
				return false
			}
		}
		return true
	})
}

func TestRestart_EndsWaitsAndKeepsHolders(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	s, server := c.User(), c.Members[0]
	holder := s.Start("lock a --ttl 600 -- sh -c", "echo runs; exec sleep 600")
	holder.Line("^runs$")
	worker := s.Start("work q cat")
	s.Want("POST queues/q", "first\n", 201, "")
	worker.Line("^first$") // a worker that starts during the outage logs another message
	s.Await("GET queues/q", `"claimed":0`)
	waits := []<-chan cluster.Response{s.Later("POST locks/a?wait=1h"), s.Later("POST queues/q/take?wait=1h")}
	s.Await("GET locks/a", `"waiting":1`)
	server.Stop()
	for _, result := range waits {
		if r := <-result; r.Status != 0 && r.Status != 503 {
			t.Errorf("a waiting request ended with %d %s", r.Status, r.Body)
		}
	}
	worker.Line("cannot take jobs")
	server.Start()
	s.Want("POST queues/q", "job\n", 201, "")
	// The worker logs each cause of the outage. It may meet the server while that stops, while it is down, and while it starts.
	for strings.Contains(worker.Line("cannot take jobs|available again"), "cannot take jobs") {
	}
	worker.Line("^job$")
	s.Run("del --prefix a/")
	holder.Ends(1, "the lock was lost")
}

func TestExamples_InShell(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	s, server := c.User(), c.Members[0]
	script := func(name, argument string) *cluster.Command {
		return cluster.Launch(t, exec.Command("sh", "../../examples/http/"+name+".sh", server.URL, argument))
	}
	held := s.Want("POST locks/report?ttl=600", "", 200, "")
	locked := script("lock", "a&b c")
	s.Await("GET locks/report", `"waiting":1`)
	s.Want("DELETE locks/report/"+held.Field("id"), "", 204, "")
	locked.Ends(0, "^$")
	s.Start("get /report").Ends(0, "\na&b c\n$")
	s.Want("POST locks/report", "", 200, "")

	worker := script("worker", "mail")
	for _, job := range []string{`{"to":"ann"}`, `say "hi"`} {
		s.Want("POST queues/mail", job, 201, "")
		worker.Line("^" + job + "$")
	}
	s.Await("GET queues/mail", `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
}
