//go:build process && unix

package services

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestHTTP_InstanceLifecycle(t *testing.T) {
	t.Parallel()
	member := cluster.Start(t, cluster.Options{DNS: true}).User()
	for round, n := range []cluster.User{member, member.ViaProxy(""), member.ViaProxy("/team/")} {
		const first = "addr=10.0.0.1:80&ttl=10m&tag=eu&meta=v=1"
		n.Want("PUT services/web/n1", first, 200, `"passing"`)
		n.Want("PUT services/web/n2", `{"addr":"10.0.0.2:80","ttl":600,"tag":["us"],"meta":{"v":"2"}}`,
			200, `"passing"`)
		resolves(n, "web", "NOERROR 10.0.0.1 10.0.0.2")
		n.Want("GET services/web?format=text&tag=us", "", 200, "10.0.0.2:80\n")
		n.Want("GET /api/v1/services?format=prometheus", "", 200, `"__meta_kvorum_meta_v":"2"`)
		n.Want("GET /v1/catalog/services", "", 200, `{"web":["eu","us"]}`)
		n.Want("GET /v1/health/service/web?passing&tag=eu", "", 200, `"Address":"10.0.0.1"`)

		before := n.Revision()
		for range 50 {
			n.Want("PUT services/web/n1", first, 200, `"passing"`)
		}
		if after := n.Revision(); after != before {
			t.Errorf("heartbeats have moved the revision from %s to %s", before, after)
		}

		since := n.Want("GET services/web", "", 200, "").Header.Get("Kvorum-Revision")
		polled := make(chan cluster.Response)
		go func() { polled <- n.Send("GET services/web?wait=100s&since="+since, "") }()
		n.Want("PUT services/other/x", "", 200, "")
		select {
		case r := <-polled:
			t.Fatalf("another service has ended the long poll: %v", r)
		case <-time.After(100 * time.Millisecond):
		}
		n.Want("PUT services/web/n1/drain", "reason=update", 200, `"drained"`)
		if r := <-polled; strings.Contains(r.Body, `"n1"`) || !strings.Contains(r.Body, `"n2"`) {
			t.Errorf("the long poll has returned %v", r)
		}
		n.Want("DELETE services/web/n1", "", 204, "")
		n.Want("PUT services/web/n1", first, 200, `"drained"`)
		n.Want("PUT services/web/n2", "addr=10.0.0.2:80&failing=disk+full", 200, `"failing"`)
		lists(n, "web?all", "n1:drained n2:failing")
		resolves(n, "web", "NOERROR")
		n.Want("GET /metrics", "", 200, "kvorum_services_down 1")
		n.Want("DELETE services/web/n1/drain", "", 204, "")
		n.Want("PUT services/web/n1", first, 200, `"passing"`)
		lists(n, "web", "n1:passing")
		for _, instance := range []string{"web/n1", "web/n2", "other/x"} {
			n.Want("DELETE services/"+instance, "", 204, "")
		}
		resolves(n, "web", "NXDOMAIN")
		// Only the lease of the endpoint that was drained is left to expire.
		if leases := member.Want("POST /v3/lease/leases", "{}", 200, "").Body; strings.Count(leases, `"ID"`) > round+1 {
			t.Errorf("leases are left: %s", leases)
		}
	}
}

func TestHTTP_SilentInstancesAreTheLastResort(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	n.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=2", 200, "")
	n.Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600", 200, "")
	lists(n, "web?all", "n1:silent n2:passing")
	resolves(n, "web", "NOERROR 10.0.0.2")
	n.Want("PUT services/web/n2", "addr=10.0.0.2:80&failing=x", 200, "")
	lists(n, "web", "n1:silent")
	resolves(n, "web", "NOERROR 10.0.0.1")
	n.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=2", 200, `"passing"`)
}

func TestHTTP_RejectsBadRequests(t *testing.T) {
	t.Parallel()
	member := cluster.Start(t, cluster.Options{Flags: []string{"--cors=*"}}).User()
	before := member.Revision()
	for _, n := range []cluster.User{member, member.ViaProxy("", "--cors=*")} {
		for body, field := range map[string]string{
			"addr=10.0.0.1": "addr", "addr=:80": "addr", "addr=": "addr",
			"addr=0.0.0.0:80": "addr", "addr=a%3Bb:80": "addr",
			"ttl=0": "ttl", "ttl=2.5": "ttl", "ttl=NaN": "ttl", "ttl=5&ttl=6": "ttl",
			"weight=0": "weight", "meta=x": "meta",
			"note=a%0Ab": "note", "tag=": "tag",
		} {
			n.Want("PUT services/web/n1", body, 400, `"field":"`+field+`"`)
		}
		n.Want("PUT services/Web/n1", "", 400, `"field":"name"`)
		n.Want("PUT services/web/a%2Fb", "", 400, `"field":"id"`)
		n.Want("PUT services/web/n1", "address=10.0.0.1:80", 400, "unknown")
		n.Want("PUT services/web/n1", "note="+strings.Repeat("x", 100_000), 413, "larger")
		n.Want("POST services/web/n1", "", 405, "PUT, DELETE")
		n.Want("PUT services/web/none/drain", "", 404, "no instance")
		n.Want("GET /v1/health/service/web?filter=x", "", 400, "filter")
		page := n.With("Origin", "https://other.example")
		for _, request := range []string{"PUT services/web/n1", "GET services",
			"GET cluster", "GET /v1/catalog/services"} {
			page.Want(request, "", 403, "another site")
		}
	}
	if after := member.Revision(); after != before {
		t.Errorf("rejected requests have moved the revision from %s to %s", before, after)
	}
}

func TestHTTP_AppliesPermissions(t *testing.T) {
	t.Parallel()
	member := cluster.Start(t, cluster.Options{DNS: true}).User()
	member.Want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 200, "")
	for _, args := range []string{
		"user add root:pw", "user add ann:pw", "user add proxy:pw", "role add web", "role add dns", "role add all",
		"role grant-permission web readwrite --service web",
		"role grant-permission dns read --prefix /kvorum/services/web",
		"role grant-permission all read --prefix /kvorum/services/",
		"user grant-role ann web", "user grant-role proxy dns", "user grant-role proxy all", "auth enable",
	} {
		member.Run(args)
	}
	cookie, err := http.ParseSetCookie(
		member.Want("POST session", `{"name":"ann","password":"pw"}`, 200, "").Header.Get("Set-Cookie"))
	must(t, err)
	caching, plain := member.ViaProxy("", "--services-user=proxy:pw"), member.ViaProxy("")
	for _, n := range []cluster.User{member, caching, plain} {
		var login struct{ Token string }
		must(t, json.Unmarshal([]byte(n.Want("POST session", `{"name":"ann","password":"pw"}`, 200, "").Body), &login))
		n.With("Authorization", login.Token).Want("GET session", "", 200, `"user":"ann"`)
		ann := n.As("ann")
		ann.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, `"passing"`)
		if n.Addr() == plain.Addr() {
			resolves(n, "web", "SERVFAIL")
		} else {
			resolves(n, "web", "NOERROR 10.0.0.1")
			resolves(n, "db", "NXDOMAIN")
			ann.Want("GET /v1/catalog/services", "", 200, `{"web":[]}`)
		}
		lists(ann, "web", "n1:passing")
		lists(n.With("Authorization", cookie.Value), "web", "n1:passing")
		n.Want("GET /v1/health/service/web?token="+url.QueryEscape(cookie.Value), "", 200, `"web-n1"`)
		browser := n.With("Cookie", cookie.Name+"="+cookie.Value)
		lists(browser.With("Kvorum-Console", "1"), "web", "n1:passing")
		for _, unknown := range []cluster.User{n, browser, n.As("eve"), n.With("Authorization", "wrong")} {
			unknown.Want("GET services/web", "", 401, "")
			unknown.Want("GET services", "", 401, "")
			unknown.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 401, "")
		}
		ann.Want("GET services/db", "", 403, "")
		ann.Want("GET folder?prefix=/", "", 403, "")
		ann.Want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 403, "")
		n.As("proxy").Want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 403, "")
		n.As("proxy").Want("PUT services/db/n1/drain", "", 403, "")
	}
	member.Want("GET services", "", 401, "")
	member.Run("events --user=root:pw")
	if p := member.Start("register", "db", "--user=ann:pw", "--", "sleep", "600"); p.ExitCode() != 10 {
		t.Errorf("register without the permission has exited with %d", p.ExitCode())
	}
	member.Start("register", "web", ":81", "--no-check", "--id=n2", "--user=ann:pw")
	lists(member.As("ann"), "web", "n1:passing n2:passing")
	member.Run("user revoke-role ann web --user=root:pw")
	for _, n := range []cluster.User{member, caching, plain} {
		n.As("ann").Await("GET services/web", "permission denied")
	}
}

// documentedRoutes returns a request for each route below /api/v1. TestOpenAPI in test/docs checks that the
// description is current.
func documentedRoutes(t *testing.T) (requests []string) {
	text, err := os.ReadFile("../../docs/openapi.yaml")
	must(t, err)
	var description struct{ Paths map[string]map[string]any }
	must(t, yaml.Unmarshal(text, &description))
	braces := strings.NewReplacer("{", "", "}", "")
	for path, methods := range description.Paths {
		for method := range methods {
			requests = append(requests, strings.ToUpper(method)+" /api/v1"+braces.Replace(path))
		}
	}
	if len(requests) < 50 {
		t.Fatalf("only %d routes are described", len(requests))
	}
	return requests
}

func TestHTTP_ServesWhatTheSettingsAllow(t *testing.T) {
	t.Parallel()
	off := cluster.Start(t, cluster.Options{Flags: []string{"--console=off"}, DNS: true}).User()
	for _, request := range append(documentedRoutes(t), "GET /v1/catalog/services", "GET /ui/", "GET /") {
		off.Want(request, "", 404, "page not found")
	}
	off.ViaProxy("").Want("POST /api/v1/export", "{}", 404, "")
	off.Start("register", "web", "10.0.0.1:80", "--no-check")
	resolves(off, "web", "NOERROR 10.0.0.1")

	api := cluster.Start(t, cluster.Options{Flags: []string{"--console=api"}}).User()
	api.Want("GET /ui/", "", 404, "")
	api.ViaProxy("").Want("GET ls", "", 200, `"entries"`)
	api.ViaProxy("/a/").Want("GET /api/v1/ls", "", 403, "--namespace")
}
