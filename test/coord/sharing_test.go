//go:build process

package coord

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

// shared returns a member as root sees it. The user ann may write all keys.
func shared(t *testing.T, flags ...string) (site, *process.Server) {
	root, server := start(t, append(flags, "--bcrypt-cost=4", "--enable-v2=true")...)
	c, ctx := root.client(), t.Context()
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ok(c.RoleAdd(ctx, "team"))
	ok(c.RoleGrantPermission(ctx, "team", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	for user, role := range map[string]string{"root": "root", "ann": "team", "m\x1b[2Jon": "system:monitor"} {
		ok(c.UserAdd(ctx, user, "p"))
		ok(c.UserGrantRole(ctx, user, role))
	}
	ok(c.AuthEnable(ctx))
	root.user, root.password = "root", "p"
	return root, server
}

// as returns the same site for another user.
func (s site) as(user string) site { return site{s.t, s.addr, user, "p"} }

// proxy starts a proxy for the site, and returns it for the same user.
func (s site) proxy(flags ...string) site {
	behind := s
	behind.addr = port.Free(s.t)
	site{t: s.t}.start("kvorum proxy --endpoints "+s.addr+" --listen-addr "+behind.addr, flags...)
	behind.until("locks/ready", `"holders"`)
	return behind
}

func (s site) login() *clientv3.Client {
	return harness.Connect(s.t, clientv3.Config{Endpoints: []string{s.addr}, Username: s.user, Password: s.password})
}

// raw sends a request to any path. The v2 API takes a password, and the others a token.
func (s site) raw(method, path, body string) (status int, text string) {
	s.t.Helper()
	q, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.addr+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	switch {
	case strings.HasPrefix(path, "/v2/"):
		q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if s.user != "" {
			q.SetBasicAuth(s.user, s.password)
		}
	case s.user != "":
		credentials, _ := json.Marshal(map[string]string{"name": s.user, "password": s.password})
		_, login := site{t: s.t, addr: s.addr}.raw("POST", "/v3/auth/authenticate", string(credentials))
		q.Header.Set("Authorization", response{Body: login}.field("token"))
	}
	r, err := harness.HTTP.Do(q)
	if err != nil {
		s.t.Fatal(err)
	}
	defer r.Body.Close()
	if strings.Contains(path, "wait=true") && r.StatusCode == http.StatusOK {
		s.t.Fatalf("%s waits", path)
	}
	received, _ := io.ReadAll(r.Body)
	return r.StatusCode, string(received)
}

func requireError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

const noSpace = "database space exceeded"

func TestQuota_HoldsForAllAPIsBehindAProxy(t *testing.T) {
	root, _ := shared(t)
	root.run("kvorum quota set /shop/ --keys 1")
	ann, ctx := root.as("ann").proxy(), t.Context()
	c, inside := ann.login(), root.as("ann").proxy("--namespace=/shop/").login()
	if _, err := inside.Put(ctx, "a", "1"); err != nil {
		t.Fatal(err)
	}
	if _, err := inside.Put(ctx, "b", "1"); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("in a namespace: %v", err)
	}
	for _, r := range [][3]string{
		{"POST", "/v3/kv/put", `{"key":"L3Nob3AvYg=="}`}, {"PUT", "/v2/keys/shop/b", "value=1"},
		{"PUT", "/v2/keys/shop/d", "dir=true"}, {"POST", "/v2/keys/shop", "value=1"},
		{"POST", "/api/v1/locks/%2Fshop%2Fl", ""},
	} {
		if status, text := ann.raw(r[0], r[1], r[2]); status < 400 || !strings.Contains(text, noSpace) {
			t.Errorf("%s: %d %s", r, status, text)
		}
	}
	if out, err := ann.command("kvorum lock /shop/l echo never").CombinedOutput(); err == nil ||
		!strings.Contains(string(out), noSpace) {
		t.Errorf("lock: %v %s", err, out)
	}
	noLeases := func() bool {
		leases, err := c.Leases(ctx)
		return err == nil && len(leases.Leases) == 0
	}
	wait.For(t, "the rejected locks to revoke their leases", noLeases)
	for _, r := range [][3]string{
		{"PUT", "/v2/keys/shop/a", "value=2"}, {"PUT", "/v2/keys/other", "value=2"}, {"DELETE", "/v2/keys/shop/a", ""},
	} {
		if status, text := ann.raw(r[0], r[1], r[2]); status >= 300 {
			t.Errorf("%s: %d %s", r, status, text)
		}
	}

	// The holder of a lock can renew and release it at the quota.
	held := "locks/%2Fshop%2Fl/" + ann.expect("POST locks/%2Fshop%2Fl?ttl=600", 200, "").field("id")
	root.run("kvorum quota set /shop/ --bytes 1")
	ann.expect("PUT "+held, 200, "")
	ann.expect("DELETE "+held, 204, "")
	wait.For(t, "the lock to revoke its lease", noLeases)

	root.run("kvorum quota set --for-user ann --leases 1 --watchers 1")
	_, errFirst := c.Grant(ctx, 600)
	if first := <-c.Watch(ctx, "a", clientv3.WithCreatedNotify()); errFirst != nil || first.Err() != nil {
		t.Fatal(errFirst, first.Err())
	}
	_, err := c.Grant(ctx, 600)
	requireError(t, "second lease", err, "quota of leases")
	ann.expect("POST locks/free", 429, "quota of leases")
	second := <-c.Watch(ctx, "b", clientv3.WithCreatedNotify())
	requireError(t, "second watcher", second.Err(), "quota of watchers")
	if _, text := ann.raw("GET", "/v2/keys/c?wait=true", ""); !strings.Contains(text, "quota of watchers") {
		t.Errorf("v2 watcher: %s", text)
	}
}

func TestQuota_LetsWorkersEmptyAFullQueue(t *testing.T) {
	root, _ := start(t)
	s := root.proxy()
	for queue, limit := range map[string]string{"keys": "--keys 7", "bytes": "--bytes 4KiB"} {
		root.run("kvorum quota set /kvorum/queues/" + queue + "/ " + limit)
		jobs := 0
		for ; jobs < 100 && s.try(t.Context(), "POST queues/"+queue, strings.Repeat("x", 100)).Status == 201; jobs++ {
		}
		s.send("POST queues/"+queue, strings.Repeat("x", 100), 429, noSpace)
		claim := s.expect("POST queues/"+queue+"/take?ttl=600", 200, "").claim(queue)
		s.expect("PUT "+claim+"?ttl=900", 200, "")
		s.expect("POST "+claim+"/release?delay=0", 200, "")
		for range jobs {
			s.expect("DELETE "+s.expect("POST queues/"+queue+"/take?ttl=600", 200, "").claim(queue), 204, "")
		}
	}
	s.send("POST queues/keys", "job", 201, "")
}

func TestQuota_HoldsAfterRestoreAndPromotion(t *testing.T) {
	testenv.Full(t)
	backups, dir := t.TempDir(), t.TempDir()
	root, source := shared(t, "--backup-to="+backups)
	for _, line := range []string{
		"quota set /shop/ --keys 1", "put /shop/a 1", "quota set --for-user root --leases 1", "user suspend ann",
		"backup now " + backups, "snapshot save " + filepath.Join(dir, "db"),
	} {
		root.run("kvorum " + line)
	}
	holds := func(name string, s site) {
		c, ctx := s.login(), t.Context()
		_, err := c.Put(ctx, "/shop/b", "1")
		requireError(t, name, err, noSpace)
		_, errOverwrite := c.Put(ctx, "/shop/a", "2")
		if _, err = c.Grant(ctx, 600); err != nil || errOverwrite != nil {
			t.Error(name, err, errOverwrite)
		}
		_, err = c.Grant(ctx, 600)
		requireError(t, name, err, "quota of leases")
		_, err = c.Authenticate(ctx, "ann", "p")
		requireError(t, name, err, "suspended")
	}
	serve := func(o process.Options) site { return site{t, process.Start(t, o).ClientAddr, "root", "p"} }

	follower := serve(process.Options{Flags: []string{
		"--follow=" + source.ClientURL(), "--follow-user=root", "--follow-password=p",
	}})
	wait.For(t, "the follower", func() bool {
		out, _ := follower.command("kvorum quota list").Output()
		return strings.Contains(string(out), "/shop/")
	})
	follower.run("kvorum follow promote")
	holds("promoted", follower)

	for name, line := range map[string]string{
		"backup": "kvorum restore " + backups, "snapshot": "kvorum snapshot restore " + filepath.Join(dir, "db"),
	} {
		site{t: t}.run(line, "--data-dir", filepath.Join(dir, name))
		holds(name, serve(process.Options{DataDir: filepath.Join(dir, name)}))
	}
}

// top waits until the usage of the last minute satisfies a condition.
func (s site) top(done func(apiclient.Top) bool) (top apiclient.Top) {
	s.t.Helper()
	defer func() { s.t.Logf("%+v", top) }()
	wait.For(s.t, "the usage", func() bool {
		_, text := s.raw("GET", "/api/v1/top?seconds=60", "")
		top = apiclient.Top{}
		return json.Unmarshal([]byte(text), &top) == nil && done(top)
	})
	return top
}

func TestTop_CountsAllAPIsBehindAProxy(t *testing.T) {
	testenv.Full(t)
	root, server := shared(t, "--warning-unary-request-duration=1ns")
	ann, monitor, ctx := root.as("ann").proxy(), root.as("m\x1b[2Jon"), t.Context()
	root.run("kvorum quota set /v3/nested/ --keys 1")
	c := ann.login()
	lease, err := c.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"/v3/nested/a", "/v3/nested/a", "/\x1b[2J\xff/a"} {
		if _, err := c.Put(ctx, key, strings.Repeat("x", 6000), clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
	}
	<-c.Watch(ctx, "/watch/", clientv3.WithCreatedNotify())

	// Each is repeated, because a slow test may outlast the minute.
	top := monitor.top(func(top apiclient.Top) bool {
		_, _ = c.Txn(ctx).Then(clientv3.OpGet("/v3/nested/a")).Commit()
		ann.raw("PUT", "/v2/keys/v2/a", "value=1")
		ann.raw("POST", "/v3/kv/put", `{"key":"L2pzb24vYQ=="}`)
		ann.raw("GET", "/api/v1/ls?prefix=/console/", "")
		ann.try(ctx, "POST queues/q", "job")
		ann.try(ctx, "DELETE locks/lock/"+ann.try(ctx, "POST locks/lock", "").field("id"), "")
		missing := map[string]bool{}
		for _, prefix := range strings.Fields("/v3/ /v3/nested/ /v2/ /json/ /console/ /kvorum/ lock/") {
			missing[prefix] = true
		}
		for _, p := range top.Prefixes {
			if p.Calls > 0 && p.Received > 0 && p.Sent > 0 && p.Sender.User == "ann" {
				delete(missing, p.Name())
			}
		}
		return len(missing) == 0 && len(top.Notes) == 0
	})
	got := map[string]string{}
	for _, p := range top.Prefixes {
		got[p.Name()] = fmt.Sprint(p.Keys, p.Bytes/1000, p.HistoryBytes/1000, p.Watchers, p.Leases)
	}
	for _, c := range top.Clients {
		got[c.User] = fmt.Sprint(c.Calls > 0, c.Written > 0, c.Active > 0, c.Watchers, c.Leases)
	}
	for name, want := range map[string]string{
		"/v3/": "1 12 6 0 1", "/v3/nested/": "1 12 6 0 1", "/\x1b[2J\xff/": "1 6 0 0 1", "/watch/": "0 0 0 1 0",
		"ann": "true true true 1 1",
	} {
		if got[name] != want {
			t.Errorf("%q has %s, want %s", name, got[name], want)
		}
	}

	out := monitor.run("kvorum top --interval 1m")
	if !regexp.MustCompile(`(?s)\nann .*\n"/\\x1b\[2J\\xff/" `).MatchString(out) || strings.Contains(out, "\x1b") {
		t.Errorf("top prints:\n%s", out)
	}
	monitor.start("kvorum top -w json --by prefix --sort watchers --limit 1").
		ends(0, `"clients":\[\],"prefixes":\[{"prefix":"/watch/"[^}]*}\]}`)
	if _, text := root.raw("GET", "/api/v1/slow", ""); !strings.Contains(text, `"user":`) {
		t.Errorf("the slowest writes name no user: %s", text)
	}
	named := regexp.MustCompile(`user"?[=:]"?ann`)
	wait.For(t, "ann in the slow log", func() bool { return named.MatchString(server.Log()) })

	// Only operators learn names.
	ann.start("kvorum top").ends(10, "permission denied")
	for _, path := range []string{"/api/v1/slow", "/metrics"} {
		if _, text := root.as("ann").raw("GET", path, ""); regexp.MustCompile(`"(user":|ann")`).MatchString(text) {
			t.Errorf("%s names a user", path)
		}
	}
	if out, _ := ann.command("kvorum doctor").Output(); !strings.Contains(string(out), "/v3/nested/") || regexp.MustCompile(`\bann\b`).Match(out) {
		t.Errorf("doctor must show ann her quota, but not whose traffic fills it:\n%s", out)
	}
	root.run("kvorum user add eve:p")
	if out, _ := root.as("eve").command("kvorum doctor").Output(); len(out) == 0 || strings.Contains(string(out), "/v3/nested/") {
		t.Errorf("doctor tells eve, who may not read the prefix:\n%s", out)
	}

	// The remedy of doctor works as printed.
	var remedy [][]byte
	wait.For(t, "the finding of doctor", func() bool {
		printed, _ := root.command("kvorum doctor").Output()
		remedy = regexp.MustCompile(`kvorum (quota set .*)`).FindSubmatch(printed)
		return remedy != nil
	})
	shell := exec.Command("sh", "-c", `"$KV" `+string(remedy[1]))
	shell.Env = root.command("kvorum").Env
	startProgram(t, shell).ends(0, "/v3/nested/")
	if _, err := c.Put(ctx, "/v3/nested/b", ""); err != nil {
		t.Errorf("after the remedy: %v", err)
	}
}

func TestTop_SumsMembersAndNamesThoseThatAreMissing(t *testing.T) {
	t.Parallel()
	servers := process.StartCluster(t, 3, process.Options{Flags: []string{"--enable-v2=true"}})
	var s site
	for _, server := range servers {
		s = site{t: t, addr: server.ClientAddr}
		c := s.client()
		<-c.Watch(t.Context(), "/a/", clientv3.WithCreatedNotify())
		if _, err := c.Grant(t.Context(), 600); err != nil {
			t.Fatal(err)
		}
	}
	poll, err := harness.HTTP.Get("http://" + s.addr + "/v2/keys/a?wait=true&recursive=true")
	if err != nil {
		t.Fatal(err)
	}
	defer poll.Body.Close()
	has := func(members int, notes string) func(apiclient.Top) bool {
		return func(top apiclient.Top) bool {
			n := int64(members)
			return top.Members == members && strings.Join(top.Notes, "") == notes && len(top.Clients) == 1 &&
				top.Clients[0].Address == "127.0.0.1" && top.Clients[0].Watchers == n+1 && top.Clients[0].Leases == n &&
				len(top.Prefixes) == 1 && top.Prefixes[0].Watchers == n+1
		}
	}
	s.top(has(3, ""))
	s.expect("GET top", 200, "") // compares the fields with the description
	s.expect("GET top?seconds=61", 400, "from 1 to 60")
	servers[0].Kill()
	s.top(has(2, "The traffic of m1 is missing: it does not respond."))
}
