//go:build process

// Package ttl tests keys that expire, with the command put and by HTTP, at members and proxies.
package ttl

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/proxy"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/wait"
)

// A site is a member or proxy, and a user of it.
type site struct {
	t          *testing.T
	addr, user string
}

func (s site) caller() harness.Client {
	return harness.Client{Addr: s.addr, User: s.user, Password: "pw"}
}

func start(t *testing.T) site {
	testenv.Full(t)
	t.Parallel()
	server := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	server.AwaitFormat(t)
	return site{t: t, addr: server.ClientAddr}
}

func (s site) proxy(namespace string) site {
	s.addr = proxytest.Start(s.t, proxy.Options{Endpoints: []string{s.addr}, Namespace: namespace})
	return s
}

// put writes the key /k by HTTP. headers alternates between names and values.
func (s site) put(ttl, value string, status int, headers ...string) (body string) {
	s.t.Helper()
	return s.send(http.MethodPut, "&ttl="+ttl, value, status, headers...)
}

// send sends a request for the key /k, with further parameters.
func (s site) send(method, parameters, value string, status int, headers ...string) (body string) {
	s.t.Helper()
	caller := s.caller()
	caller.Header = http.Header{}
	for pair := range slices.Chunk(headers, 2) {
		caller.Header.Set(pair[0], pair[1])
	}
	r := caller.Send(s.t.Context(), method+" kv?key=/k"+parameters, value)
	if r.Status != status {
		s.t.Fatalf("%s %s: status %d, want %d: %s", method, value, r.Status, status, r.Body)
	}
	return r.Body
}

func (s site) try(line string) (code int, output string) {
	cmd := s.caller().Command(process.Binary(s.t), strings.Fields("kvorum "+line)...)
	out, _ := cmd.CombinedOutput() // the exit code describes the error
	return cmd.ProcessState.ExitCode(), string(out)
}

func (s site) run(lines ...string) (output string) {
	s.t.Helper()
	for _, line := range lines {
		var code int
		if code, output = s.try(line); code != 0 {
			s.t.Fatalf("%s: %s", line, output)
		}
	}
	return output
}

// wantLeases checks the number of leases, and returns their IDs.
func (s site) wantLeases(n int) []string {
	s.t.Helper()
	ids := strings.Fields(s.run("lease list"))[3:] // after "found N leases"
	if len(ids) != n {
		s.t.Fatalf("the leases are %q, want %d", ids, n)
	}
	return ids
}

func (s site) wantValue(key, want string) {
	s.t.Helper()
	if got := strings.TrimSpace(s.run("get --print-value-only " + key)); got != want {
		s.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

func TestTTL_HeartbeatsKeepOneLease(t *testing.T) {
	member := start(t)
	for _, s := range []site{member, member.proxy("")} {
		for range 3 {
			s.put("1h", "a", 200)
			s.run("put /k b --ttl 1d")
		}
		member.wantLeases(1)
	}
	member.put("0", "c", 400)
	if out := member.run("put /k c --ttl 1 --prev-kv"); out != "OK\n/k\nb\n" {
		t.Errorf("put prints %q", out)
	}
	wait.For(t, "the key to expire", func() bool { return member.run("get /k") == "" })
	member.wantLeases(0)
}

func TestTTL_LeavesOtherLeasesAlone(t *testing.T) {
	s := start(t)
	session := strings.Fields(s.run("lease grant 600"))[1]
	s.run("put /k 1 --lease="+session, "put /k 2 --ttl 1h", "lease revoke "+session)
	s.wantValue("/k", "2")

	s.run("put /other 1 --lease="+s.wantLeases(1)[0], "put /k 3 --ttl 1h")
	s.wantValue("/other", "1")
	s.wantLeases(2)
}

func TestTTL_AFalseConditionChangesNothing(t *testing.T) {
	s := start(t)
	s.put("1h", "a", 200, "If-None-Match", "*")
	before := s.wantLeases(1)
	s.put("1h", "b", 412, "If-None-Match", "*")
	s.put("1h", "b", 412, "If-Match", `"1"`)
	if code, out := s.try("put /k b --ttl 1h --fence none:7"); code == 0 {
		t.Errorf("a put without the lock prints %s", out)
	}
	s.wantValue("/k", "a")
	if after := s.wantLeases(1); after[0] != before[0] {
		t.Error("the lease has changed")
	}
	s.put("1h", "c", 200, "If-Match", `"2"`)
	s.wantLeases(1)
}

func TestTTL_AConditionalDeletionReleasesTheLease(t *testing.T) {
	member := start(t)
	for _, s := range []site{member, member.proxy("")} {
		s.put("1h", "a", 200, "If-None-Match", "*")
		s.send(http.MethodDelete, "", "", 412, "If-Match", `"1"`)
		member.wantLeases(1)
		s.send(http.MethodDelete, "", "", 200, "If-Match", "*")
		member.wantLeases(0)
	}
	session := strings.Fields(member.run("lease grant 600"))[1]
	member.run("put /k 1 --lease=" + session)
	member.send(http.MethodDelete, "", "", 200, "If-Match", "*")
	member.wantLeases(1)
}

func TestTTL_ARepetitionGetsTheFirstOutcome(t *testing.T) {
	member := start(t)
	first := member.put("1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*")
	if again := member.proxy("").put("1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*"); again != first {
		t.Errorf("got %s, want %s", again, first)
	}
	member.wantLeases(1)
	member.put("1h", "b", 200)
	member.put("1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*")
	member.wantValue("/k", "b")
}

func TestTTL_WorksAtTheQuotaOfLeases(t *testing.T) {
	root := start(t)
	root.run("user add root:pw", "user add ann:pw", "role add app", "role grant-permission app readwrite --prefix team/",
		"user grant-role ann app", "quota set --for-user ann --leases 1", "quota set team/ --keys 1", "auth enable")
	root.user = "root"
	ann := root.proxy("team")
	ann.user = "ann"
	ann.put("1h", "a", 200)
	ann.put("1h", "b", 200, "Idempotency-Key", "one")
	ann.put("1h", "b", 200, "Idempotency-Key", "one")
	ann.put("1h", "c", 412, "If-None-Match", "*")
	ann.put("2h", "c", 429)
	ann.run("put /k d --ttl 1h")
	root.wantValue("team/k", "d")

	root.run("quota delete --for-user ann")
	for _, line := range []string{"put /second 1 --ttl 1h", "put denied 1 --ttl 1h"} {
		if code, out := ann.try(line); code == 0 {
			t.Errorf("%s prints %s", line, out)
		}
	}
	root.wantLeases(1)
}
