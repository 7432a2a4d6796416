//go:build process

package coord

import (
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

func TestUsers_ThroughProxy(t *testing.T) {
	testenv.Full(t)
	root, _ := start(t, "--bcrypt-cost=4")
	for _, line := range []string{
		"user add root:r", "user grant-role root root", "user add ann:a", "user add eve:e", "role add team",
		"role grant-permission team --prefix readwrite mine/",
		"role grant-permission team --prefix readwrite /kvorum/queues/mine/", "user grant-role ann team", "auth enable",
	} {
		root.run("kvorum " + line)
	}
	anonymous := site{t: t, addr: port.Free(t)}
	root.start("kvorum proxy --endpoints " + root.addr + " --listen-addr " + anonymous.addr)
	root.user, root.password = "root", "r"
	ann, eve := site{t, anonymous.addr, "ann", "a"}, site{t, anonymous.addr, "eve", "e"}
	ann.until("locks/mine", `"holders"`)

	anonymous.expect("POST locks/mine", 401, "")
	eve.expect("POST locks/mine", 403, "")
	held := ann.expect("POST locks/mine?ttl=600", 200, "") // without the permission for the key that describes her
	root.expect("POST locks/mine", 409, "")
	root.expect("POST locks/secret?ttl=600", 200, "")
	ann.expect("GET locks", 200, `^{"locks":\[\],"complete":false}`)
	root.expect("GET locks", 200, `"name":"mine".*"name":"secret".*"complete":true`)
	eve.expect("DELETE locks/mine/"+held.field("id"), 403, "")
	waiter := ann.start("kvorum lock mine echo runs")
	ann.until("locks/mine", `"waiting":1`)
	ann.expect("PUT locks/mine/"+held.field("id"), 200, "")
	ann.expect("DELETE locks/mine/"+held.field("id"), 204, "")
	waiter.ends(0, "^runs\n$")
	eve.start("kvorum lock mine echo never").ends(10, "(?s)permission denied\n.*grant-permission \\S+ readwrite --lock mine\n")
	for _, line := range []string{"enqueue mine job", "queues show mine"} {
		eve.start("kvorum "+line).ends(10, "(?s)permission denied\n.* --queue mine\n")
	}
	eve.start("kvorum queues").ends(10, "(?s)permission denied\n.*the proxy's own user needs read permission on the prefix /kvorum/queues/.\n$")

	taken := ann.later("POST queues/mine/take?wait=2m&ttl=600")
	eve.expect("POST queues/mine/take", 403, "")
	eve.expect("POST queues/mine", 403, "")
	eve.start("kvorum work mine cat").ends(10, "permission denied")
	root.send("POST queues/mine", "first", 201, "")
	claim := (<-taken).claim("mine")
	eve.expect("DELETE "+claim, 403, "")
	ann.expect("DELETE "+claim, 204, "")
	ann.run("kvorum enqueue mine second")
	ann.start("kvorum work mine --drain cat").ends(0, "^second$")
	ann.start("kvorum queues show mine").ends(0, `\nmine +0 `)
}

func TestMetrics_ShowLocksAndQueues(t *testing.T) {
	testenv.Full(t)
	s, server := start(t)
	s.start("kvorum lock backup --ttl 600 sleep 600")
	s.send("POST queues/mail", "job", 201, "")
	wait.For(t, "the metrics", func() bool {
		r, err := http.Get(server.ClientURL() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body)
		for _, want := range []string{
			`kvorum_lock_holders{command="sleep",host=`, `kvorum_lock_waiters{lock="backup"} 0`,
			`kvorum_queue_jobs{queue="mail",state="waiting"} 1`, `kvorum_queue_oldest_job_seconds{queue="mail"}`,
		} {
			if !strings.Contains(string(text), want) {
				return false
			}
		}
		return true
	})
}

func TestRestart_EndsWaitsAndKeepsHolders(t *testing.T) {
	testenv.Full(t)
	s, server := start(t)
	holder := s.start("kvorum lock a --ttl 600 -- sh -c", "echo runs; exec sleep 600")
	holder.prints("^runs$")
	worker := s.start("kvorum work q cat")
	waits := []<-chan response{s.later("POST locks/a?wait=1h"), s.later("POST queues/q/take?wait=1h")}
	s.until("locks/a", `"waiting":1`)
	server.Stop()
	for _, result := range waits {
		if r := <-result; r.Status != 0 && r.Status != 503 {
			t.Errorf("a waiting request ended with %d %s", r.Status, r.Body)
		}
	}
	worker.prints("cannot take jobs")
	server.Run(t)
	s.send("POST queues/q", "job\n", 201, "")
	// The worker logs each cause of the outage. It may meet the server while that stops, while it is down, and while it starts.
	for strings.Contains(worker.prints("cannot take jobs|available again"), "cannot take jobs") {
	}
	worker.prints("^job$")
	s.run("kvorum del --prefix a/")
	holder.ends(1, "the lock was lost")
}

func TestExamples_InShell(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	s, server := start(t)
	script := func(name, argument string) program {
		return startProgram(t, exec.Command("sh", "../../examples/http/"+name+".sh", server.ClientURL(), argument))
	}
	held := s.expect("POST locks/report?ttl=600", 200, "")
	locked := script("lock", "a&b c")
	s.until("locks/report", `"waiting":1`)
	s.expect("DELETE locks/report/"+held.field("id"), 204, "")
	locked.ends(0, "^$")
	s.start("kvorum get /report").ends(0, "\na&b c\n$")
	s.expect("POST locks/report", 200, "")

	worker := script("worker", "mail")
	for _, job := range []string{`{"to":"ann"}`, `say "hi"`} {
		s.send("POST queues/mail", job, 201, "")
		worker.prints("^" + job + "$")
	}
	s.until("queues/mail", `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
}
