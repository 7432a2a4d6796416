//go:build process && unix

package keys

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// top waits until the usage of the last minute satisfies a condition.
func top(s cluster.User, done func(apiclient.Top) bool) (top apiclient.Top) {
	s.T().Helper()
	defer func() { s.T().Logf("%+v", top) }()
	wait.For(s.T(), "the usage", func() bool {
		_, text := raw(s, "GET", "/api/v1/top?seconds=60", "")
		top = apiclient.Top{}
		return json.Unmarshal([]byte(text), &top) == nil && done(top)
	})
	return top
}

func TestTop_CountsAllAPIsBehindAProxy(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Flags: []string{"--enable-v2=true", "--warning-unary-request-duration=1ns"}})
	addTeam(t, c)
	root, server := c.Admin(), c.Members[0]
	ann, monitor, ctx := root.As("ann").ViaProxy(""), root.As(monitorName), t.Context()
	root.Run("quota set /v3/nested/ --keys 1")
	etcd := ann.Etcd()
	lease, err := etcd.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"/v3/nested/a", "/v3/nested/a", "/\x1b[2J\xff/a"} {
		if _, err := etcd.Put(ctx, key, strings.Repeat("x", 6000), clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
	}
	<-etcd.Watch(ctx, "/watch/", clientv3.WithCreatedNotify())

	// Each is repeated, because a slow test may outlast the minute.
	top := top(monitor, func(top apiclient.Top) bool {
		_, _ = etcd.Txn(ctx).Then(clientv3.OpGet("/v3/nested/a")).Commit()
		raw(ann, "PUT", "/v2/keys/v2/a", "value=1")
		raw(ann, "POST", "/v3/kv/put", `{"key":"L2pzb24vYQ=="}`)
		raw(ann, "GET", "/api/v1/ls?prefix=/console/", "")
		ann.SendContext(ctx, "POST queues/q", "job")
		ann.SendContext(ctx, "DELETE locks/lock/"+ann.SendContext(ctx, "POST locks/lock", "").Field("id"), "")
		missing := map[string]bool{}
		for _, prefix := range strings.Fields("/v3/ /v3/nested/ /v2/ /json/ /console/ /kvorum/ lock/") {
			missing[prefix] = true
		}
		for _, p := range top.Prefixes {
			if p.Calls > 0 && p.Received > 0 && p.Sent > 0 && p.Sender.User == "ann" {
				delete(missing, p.Name())
			}
		}
		// The average over a minute is rounded to zero until the calls have taken 30 ms in total.
		active := slices.ContainsFunc(top.Clients, func(c apiclient.TopClient) bool { return c.User == "ann" && c.Active > 0 })
		return len(missing) == 0 && len(top.Notes) == 0 && active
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

	out := monitor.Run("top --interval 1m")
	if !regexp.MustCompile(`(?s)\nann .*\n"/\\x1b\[2J\\xff/" `).MatchString(out) || strings.Contains(out, "\x1b") {
		t.Errorf("top prints:\n%s", out)
	}
	monitor.Start("top -w json --by prefix --sort watchers --limit 1").Ends(0, `"clients":\[\],"prefixes":\[{"prefix":"/watch/"[^}]*}\]}`)
	if _, text := raw(root, "GET", "/api/v1/slow", ""); !strings.Contains(text, `"user":`) {
		t.Errorf("the slowest writes name no user: %s", text)
	}
	named := regexp.MustCompile(`user"?[=:]"?ann`)
	wait.For(t, "ann in the slow log", func() bool { return named.MatchString(server.Log()) })

	// Only operators learn names.
	ann.Start("top").Ends(10, "permission denied")
	for _, path := range []string{"/api/v1/slow", "/metrics"} {
		if _, text := raw(root.As("ann"), "GET", path, ""); regexp.MustCompile(`"(user":|ann")`).MatchString(text) {
			t.Errorf("%s names a user", path)
		}
	}
	if out, _ := ann.Command("doctor").Output(); !strings.Contains(string(out), "/v3/nested/") || regexp.MustCompile(`\bann\b`).Match(out) {
		t.Errorf("doctor must show ann her quota, but not whose traffic fills it:\n%s", out)
	}
	root.Run("user add eve:pw")
	if out, _ := root.As("eve").Command("doctor").Output(); len(out) == 0 || strings.Contains(string(out), "/v3/nested/") {
		t.Errorf("doctor tells eve, who may not read the prefix:\n%s", out)
	}

	// The remedy of doctor works as printed.
	var remedy [][]byte
	wait.For(t, "the finding of doctor", func() bool {
		printed, _ := root.Command("doctor").Output()
		remedy = regexp.MustCompile(`kvorum (quota set .*)`).FindSubmatch(printed)
		return remedy != nil
	})
	shell := exec.Command("sh", "-c", `"$KV" `+string(remedy[1]))
	shell.Env = root.Command("kvorum").Env
	cluster.Launch(t, shell).Ends(0, "/v3/nested/")
	if _, err := etcd.Put(ctx, "/v3/nested/b", ""); err != nil {
		t.Errorf("after the remedy: %v", err)
	}
}

func TestTop_SumsMembersAndNamesThoseThatAreMissing(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Members: 3, Flags: []string{"--enable-v2=true"}})
	for _, m := range c.Members {
		etcd := m.User().Etcd()
		<-etcd.Watch(t.Context(), "/a/", clientv3.WithCreatedNotify())
		must(t, errorOf(etcd.Grant(t.Context(), 600)))
	}
	s := c.Members[2].User()
	poll, err := c.HTTP.Get(s.Endpoints[0] + "/v2/keys/a?wait=true&recursive=true")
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
	top(s, has(3, ""))
	s.Want("GET top", "", 200, "") // compares the fields with the description
	s.Want("GET top?seconds=61", "", 400, "from 1 to 60")
	c.Members[0].Kill()
	top(s, has(2, "The traffic of m1 is missing: it does not respond."))
}
