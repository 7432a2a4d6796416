//go:build process

package services

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/wait"
)

const quickChecks = "--check-interval=50ms"

// backendAt returns the process of a backend.
func backendAt(t *testing.T, addr string) *os.Process {
	t.Helper()
	pid, err := strconv.Atoi(node{t: t, addr: addr}.want("GET /", "", 200, "").Body)
	must(t, err)
	p, err := os.FindProcess(pid)
	must(t, err)
	return p
}

func TestRegister_FollowsChecksAndDrains(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	dir := t.TempDir()
	healthy := writeFile(t, dir, "healthy", "")
	p, addr := n.register("n1", quickChecks, "--ttl=60", "--also=/lb/{id}=http://{addr}",
		"--check-command=test -e "+healthy+" || { echo no file; exit 3; }",
		"--note-file="+writeFile(t, dir, "progress", "10%\r50%\n"))
	passes := func() {
		t.Helper()
		n.lists("web", "n1:passing")
		n.awaits("GET folder?prefix=/lb/", `{"n1":"http://`+addr+`"}`)
	}
	isOut := func(reason string) {
		t.Helper()
		n.awaits("GET services/web?all", reason)
		n.awaits("GET folder?prefix=/lb/", `"keys":{}`)
	}
	passes()
	n.awaits("GET services/web", `"note":"50%"`)

	must(t, os.Remove(healthy))
	isOut("exit status 3: no file")
	writeFile(t, dir, "healthy", "")
	passes()

	_, undo, _ := strings.Cut(n.run("drain web/n1 --reason=update"), "kvorum ")
	isOut(`"status":"drained","reason":"update"`)
	if text := n.run("services web"); !strings.Contains(text, "drained") || !strings.Contains(text, addr) {
		t.Errorf("services prints %s", text)
	}
	n.run(undo)
	passes()

	must(t, backendAt(t, addr).Kill())
	if code := p.exit(); code != 255 {
		t.Errorf("exit code %d", code)
	}
	isOut("the command has exited: signal: killed")
}

func TestRegister_LeavesTrafficBeforeItStops(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	p, addr := n.register("n1", quickChecks, "--drain-wait=10m")
	n.lists("web", "n1:passing")
	p.signal(syscall.SIGTERM)
	n.awaits("GET services/web?all", `"reason":"stopping"`)
	backendAt(t, addr) // still serves
	p.signal(syscall.SIGTERM)
	if code := p.exit(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	n.lists("web?all", "")
}

func TestRegister_LeavesOtherKeysAlone(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /mine value")
	if p := n.start("register", "job", "--also=/mine=x"); p.exit() != 1 {
		t.Errorf("exit code %d", p.exit())
	}
	n.want("GET folder?prefix=/mine", "", 200, `"value"`)
}

func TestRegister_RoutesToOneLeader(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	first, _ := n.register("n1", quickChecks, "--leader")
	n.lists("web", "n1:passing")
	second, _ := n.register("n2", quickChecks, "--leader", "--ttl=3")
	n.lists("web?all", "n1:passing n2:standby")
	n.run("drain web/n1")
	n.lists("web?all", "n1:drained n2:passing")
	n.run("drain web/n1 --undo")
	n.lists("web?all", "n1:standby n2:passing")
	first.signal(syscall.SIGTERM)
	first.exit()
	second.signal(syscall.SIGKILL)
	n.lists("web?all", "n2:failing")
	n.resolves("web", "NOERROR") // a lost leader is not a last resort
}

func TestOutage_ProxyServesAndInstancesStay(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, member := startMember(t)
	proxy := member.startProxy()
	p, _ := proxy.register("n1", quickChecks)
	proxy.lists("web", "n1:passing")
	lease := strings.Fields(member.run("lease grant 8"))[1]
	keeper := member.start("lease", "keep-alive", lease, "--command-timeout=200ms")
	keeper.prints("keepalived")
	before := member.revision()

	server.Kill()
	proxy.awaits("GET services/web", `"stale":true`)
	p.prints("the cluster is unavailable")
	keeper.prints("Retrying")
	proxy.lists("web", "n1:passing")
	r := proxy.query("web.service", dns.TypeA)
	if len(r.Answer) != 1 || !strings.Contains(r.IsEdns0().String(), "Stale Answer") {
		t.Errorf("during the outage: %v", r)
	}

	renewals := strings.Count(keeper.text(), "keepalived")
	server.Run(t)
	proxy.awaits("GET services/web", `"stale":false`)
	wait.For(t, "a heartbeat", func() bool { return strings.Count(p.text(), "passing at") >= 2 })
	wait.For(t, "a renewal", func() bool { return strings.Count(keeper.text(), "keepalived") > renewals })
	if after := member.revision(); after != before {
		t.Errorf("keys have changed between the revisions %s and %s", before, after)
	}
}

// TestSync_FollowsARestore restores a snapshot, after which the store uses the same revisions again.
func TestSync_FollowsARestore(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, member := startMember(t)
	proxy, dir := member.startProxy(), t.TempDir()
	member.run("put /c/a good")
	proxy.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, "")
	member.run("snapshot save " + filepath.Join(dir, "s.db"))
	template := writeFile(t, dir, "t", `{{key "a"}}{{range service "web"}} {{.Addr}}{{end}}`)
	files := []string{filepath.Join(dir, "direct"), filepath.Join(dir, "proxied")}
	member.start("sync", "/c/", "--template="+template+":"+files[0])
	proxy.start("sync", "/c/", "--template="+template+":"+files[1])
	contain := func(want string) {
		t.Helper()
		for _, file := range files {
			awaitFile(t, file, want)
		}
	}
	contain("good 10.0.0.1:80")
	member.run("put /c/a bad")
	proxy.want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600", 200, "")
	contain("bad 10.0.0.1:80 10.0.0.2:80")

	server.Kill()
	must(t, os.RemoveAll(server.DataDir))
	member.run("snapshot restore " + filepath.Join(dir, "s.db") + " --data-dir=" + server.DataDir +
		" --name=m1 --initial-cluster-token=" + server.Token + " --initial-cluster=m1=" + server.PeerURL() +
		" --initial-advertise-peer-urls=" + server.PeerURL())
	server.Run(t)
	for range 5 {
		member.want("POST /v2/keys/other?value=x", "", 201, "")
	}
	contain("good 10.0.0.1:80")
}
