//go:build process && unix

package services

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const quickChecks = "--check-interval=50ms"

func TestRegister_FollowsChecksAndDrains(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	dir := t.TempDir()
	healthy := writeFile(t, dir, "healthy", "")
	p, addr := register(n, "n1", quickChecks, "--ttl=60", "--also=/lb/{id}=http://{addr}",
		"--check-command=test -e "+healthy+" || { echo no file; exit 3; }",
		"--note-file="+writeFile(t, dir, "progress", "10%\r50%\n"))
	passes := func() {
		t.Helper()
		lists(n, "web", "n1:passing")
		n.Await("GET folder?prefix=/lb/", `{"n1":"http://`+addr+`"}`)
	}
	isOut := func(reason string) {
		t.Helper()
		n.Await("GET services/web?all", reason)
		n.Await("GET folder?prefix=/lb/", `"keys":{}`)
	}
	passes()
	n.Await("GET services/web", `"note":"50%"`)

	must(t, os.Remove(healthy))
	isOut("exit status 3: no file")
	writeFile(t, dir, "healthy", "")
	passes()

	_, undo, _ := strings.Cut(n.Run("drain web/n1 --reason=update"), "kvorum ")
	isOut(`"status":"drained","reason":"update"`)
	if text := n.Run("services web"); !strings.Contains(text, "drained") || !strings.Contains(text, addr) {
		t.Errorf("services prints %s", text)
	}
	n.Want("PUT services/db/n1", "failing=disk+full", 200, "")
	n.Run("drain db/n1")
	n.Want("GET services/db?all", "", 200, `"failing":"disk full","heartbeats":"arrive"`)
	if text := n.Run("services db"); !strings.Contains(text, "its check fails: disk full") {
		t.Errorf("services prints %s", text)
	}
	n.Want("DELETE services/db/n1", "", 204, "")
	if text := n.Run("services db"); !strings.Contains(text, "its heartbeats have stopped") {
		t.Errorf("services prints %s", text)
	}
	n.Run(undo)
	passes()

	must(t, backendAt(t, addr).Kill())
	if code := p.ExitCode(); code != 255 {
		t.Errorf("exit code %d", code)
	}
	isOut("the command has exited: signal: killed")
}

func TestRegister_LeavesTrafficBeforeItStops(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	p, addr := register(n, "n1", quickChecks, "--drain-wait=10m")
	lists(n, "web", "n1:passing")
	p.Signal(syscall.SIGTERM)
	n.Await("GET services/web?all", `"reason":"stopping"`)
	backendAt(t, addr) // still serves
	p.Signal(syscall.SIGTERM)
	if code := p.ExitCode(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	lists(n, "web?all", "")
}

func TestRegister_RoutesToOneLeader(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	first, _ := register(n, "n1", quickChecks, "--leader")
	lists(n, "web", "n1:passing")
	second, _ := register(n, "n2", quickChecks, "--leader", "--ttl=3")
	lists(n, "web?all", "n1:passing n2:standby")
	n.Run("drain web/n1")
	lists(n, "web?all", "n1:drained n2:passing")
	n.Run("drain web/n1 --undo")
	lists(n, "web?all", "n1:standby n2:passing")
	first.Signal(syscall.SIGTERM)
	first.ExitCode()
	second.Signal(syscall.SIGKILL)
	lists(n, "web?all", "n2:failing")
	resolves(n, "web", "NOERROR") // a lost leader is not a last resort
}

func TestOutage_ProxyServesAndInstancesStay(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{DNS: true})
	server, member := c.Members[0], c.User()
	proxy := member.ViaProxy("")
	p, _ := register(proxy, "n1", quickChecks)
	lists(proxy, "web", "n1:passing")
	lease := strings.Fields(member.Run("lease grant 8"))[1]
	keeper := member.Start("lease", "keep-alive", lease, "--command-timeout=200ms")
	keeper.Prints("keepalived")
	before := member.Revision()

	server.Kill()
	proxy.Await("GET services/web", `"stale":true`)
	p.Prints("the cluster is unavailable")
	keeper.Prints("Retrying")
	lists(proxy, "web", "n1:passing")
	r := query(proxy, "web.service", dns.TypeA)
	if len(r.Answer) != 1 || !strings.Contains(r.IsEdns0().String(), "Stale Answer") {
		t.Errorf("during the outage: %v", r)
	}

	renewals := strings.Count(keeper.Output(), "keepalived")
	server.Start()
	proxy.Await("GET services/web", `"stale":false`)
	wait.For(t, "a heartbeat", func() bool { return strings.Count(p.Output(), "passing at") >= 2 })
	wait.For(t, "a renewal", func() bool { return strings.Count(keeper.Output(), "keepalived") > renewals })
	if after := member.Revision(); after != before {
		t.Errorf("keys have changed between the revisions %s and %s", before, after)
	}
}
