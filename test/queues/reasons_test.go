//go:build process && unix

package queues

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestWork_StoresTheEndOfTheErrorOutput(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	u := cluster.Start(t, cluster.Options{}).User()
	u.Run("enqueue q job --attempts 1")
	u.Start("work q --drain -- sh -c", `seq 1000 >&2; printf '\033[2J\342\200\256no mailbox\n' >&2; exit 3`).
		Ends(0, "(?s)^1\n2\n.*\n1000\n.*no mailbox\n.*attempt 1: exit status 3\n")
	u.Match("GET queues/q/dead", "", 200, `"error":"exit status 3: [0-9 ]{500,600} 1000 \[2J.{1,6}no mailbox"`)
	u.Exits(0, `1000 [2J\u202eno mailbox"`, "queues dead q")

	u.Run("enqueue slow job --attempts 1")
	u.Start("work slow --drain --timeout 2s -- sh -c", "echo result; echo connecting >&2; sleep 600").Ends(0, "")
	u.Want("GET queues/slow/dead", "", 200, `"error":"timed out after 2s: connecting"`)
}

func TestWork_DoesNotWaitForAProcessThatKeepsTheErrorOutput(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	u := cluster.Start(t, cluster.Options{}).User()
	u.Run("enqueue q job")
	goAhead := filepath.Join(t.TempDir(), "go")
	w := u.Start("work q -- sh -c", `(for i in $(seq 1800); do test -e "$0" && break; sleep 0.1; done; echo later >&2) &`, goAhead)
	u.Await("GET queues/q", `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
	w.Signal(syscall.SIGTERM)
	<-w.Child.Exited()
	must(t, os.WriteFile(goAhead, nil, 0o600))
	w.Line("^later$")
}

func TestWork_TakesTheNextJobAtOnceAfterOneThatLeavesAProcess(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	const jobs = 10
	u := cluster.Start(t, cluster.Options{}).User()
	u.WithInput(strings.Repeat("job\n", jobs)).Run("enqueue q --lines")
	began := time.Now()
	w := u.Start("work q --drain -- sh -c", `(while test -d "$0"; do sleep 0.5; done) & echo done >&2`, t.TempDir())
	for range jobs {
		w.SkipTo("^done$")
	}
	<-w.Child.Exited()
	if took := time.Since(began); took >= jobs*time.Second {
		t.Errorf("%d jobs took %v", jobs, took)
	}
}

func TestWork_OutlastsTheReaderOfItsErrorOutput(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	u := cluster.Start(t, cluster.Options{}).User()
	start := func(name, flags, script string) (*launch.Child, *os.File) {
		u.Run("enqueue " + name + " job --attempts 1")
		r, w, err := os.Pipe()
		must(t, err)
		t.Cleanup(func() { r.Close() })
		defer w.Close()
		cmd := u.Command("work "+name+" "+flags+" -- sh -c", script)
		cmd.Stderr = w
		return launch.Start(t, cmd), r
	}
	wantExit := func(worker *launch.Child) {
		t.Helper()
		if code := worker.ExitCode(t); code != 0 {
			t.Errorf("the worker exits with %d", code)
		}
	}

	// A slow reader misses nothing, even of more than the buffer of a log.
	worker, r := start("slow", "--drain", "head -c 20000000 /dev/zero >&2")
	time.Sleep(2 * time.Second)
	if n, err := io.Copy(io.Discard, r); n != 20_000_000 {
		t.Errorf("the reader has received %d bytes: %v", n, err)
	}
	wantExit(worker)

	worker, r = start("closed", "--drain", "seq 100000 >&2 && echo failed >&2; exit 3")
	r.Close()
	wantExit(worker)
	u.Want("GET queues/closed/dead", "", 200, `100000 failed"`)

	worker, r = start("blocked", "", "cat /dev/zero >&2")
	must(t, errorOf(r.Read(make([]byte, 1))))
	must(t, worker.Process.Signal(syscall.SIGTERM))
	wantExit(worker)
	u.Want("GET queues/blocked", "", 200, `"waiting":1,"claimed":0,`)
}

func TestReasons_ReachOnlyTheReadersOfTheQueue(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	const secret = "hunter2"
	audit := filepath.Join(t.TempDir(), "audit.log")
	c := cluster.Start(t, cluster.Options{Flags: []string{
		"--audit-log=all", "--audit-log-file=" + audit, "--log-level=debug", "--metrics=extensive",
		"--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns",
	}})
	c.EnableUsers(map[string][]string{
		"worker": {"readwrite --queue mail"}, "reader": {"read --queue mail"},
		"writer": {"write --queue mail"}, "other": {"readwrite --queue mail2"}, "monitor": nil,
	})
	root, proxy := c.Admin(), c.StartProxy("")
	root.RunAll("user grant-role monitor system:monitor", "enqueue mail a --attempts 1", "enqueue mail b", "enqueue mail c --attempts 1")
	worker := root.As("worker").At(proxy.URL)
	claim := worker.Want("POST queues/mail/take", "", 200, "a").Claim("mail")
	worker.Want("POST "+claim+"/release?error="+secret, "", 200, `"dead":true`)
	worker.Start("work mail --drain -- sh -c", "echo "+secret+" >&2; exit 1").Ends(0, "")
	root.As("reader").Match("GET queues/mail/dead", "", 200, `"error":"`+secret+`".*"error":"exit status 1: `+secret)

	check := func(where, text string) {
		t.Helper()
		if strings.Contains(text, secret) {
			t.Errorf("%s shows a reason: %s", where, text)
		}
	}
	const key = "/kvorum/queues/mail/dead/000000000000003"
	root.Exits(0, secret, "get "+key)
	for _, name := range []string{"writer", "other", "monitor"} {
		u := root.As(name)
		for _, line := range []string{
			"queues dead mail", "queues waiting mail", "queues delayed mail", "queues claims mail", "queues", "queues cancel mail 3",
			"queues retry mail", "get " + key, "history " + key, "events /", "diff / --from 1", "doctor -w json", "top",
		} {
			_, stdout, stderr := u.Try(line)
			check(line+" of "+name, stdout+stderr)
		}
		for _, request := range []string{"GET queues/mail/dead", "GET queues/mail/delayed", "POST queues/mail/take", "GET kv?key=" + key} {
			u.Want(request, "", 403, "")
		}
	}
	check("a finding", root.Want("GET findings", "", 200, "dead-jobs").Body)
	check("the cluster's report", root.Want("GET cluster", "", 200, "").Body)
	check("a metric", root.Want("GET /metrics", "", 200, "kvorum_").Body)
	proxy.Stop()
	c.Members[0].Stop()
	check("the proxy's log", proxy.Log())
	check("the member's log", c.Members[0].Log())
	records, err := os.ReadFile(audit)
	if !strings.Contains(string(records), "/kvorum/queues/mail/dead/") {
		t.Errorf("the audit log lacks the dead jobs: %v", err)
	}
	check("the audit log", string(records))
}
