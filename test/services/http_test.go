//go:build process

package services

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/harness"
)

func TestHTTP_InstanceLifecycle(t *testing.T) {
	t.Parallel()
	_, member := startMember(t)
	for round, n := range []node{member, member.startProxy(), member.startProxy("--namespace=/team/")} {
		const first = "addr=10.0.0.1:80&ttl=10m&tag=eu&meta=v=1"
		n.want("PUT services/web/n1", first, 200, `"passing"`)
		n.want("PUT services/web/n2", `{"addr":"10.0.0.2:80","ttl":600,"tag":["us"],"meta":{"v":"2"}}`,
			200, `"passing"`)
		n.resolves("web", "NOERROR 10.0.0.1 10.0.0.2")
		n.want("GET services/web?format=text&tag=us", "", 200, "10.0.0.2:80\n")
		n.want("GET services?format=prometheus", "", 200, `"__meta_kvorum_meta_v":"2"`)
		n.want("GET /v1/catalog/services", "", 200, `{"web":["eu","us"]}`)
		n.want("GET /v1/health/service/web?passing&tag=eu", "", 200, `"Address":"10.0.0.1"`)

		before := n.revision()
		for range 50 {
			n.want("PUT services/web/n1", first, 200, `"passing"`)
		}
		if after := n.revision(); after != before {
			t.Errorf("heartbeats have moved the revision from %s to %s", before, after)
		}

		since := n.want("GET services/web", "", 200, "").Header.Get("Kvorum-Revision")
		polled := make(chan harness.Response)
		go func() { polled <- n.send("GET services/web?wait=100s&since="+since, "") }()
		n.want("PUT services/other/x", "", 200, "")
		select {
		case r := <-polled:
			t.Fatalf("another service has ended the long poll: %v", r)
		case <-time.After(100 * time.Millisecond):
		}
		n.want("PUT services/web/n1/drain", "reason=update", 200, `"drained"`)
		if r := <-polled; strings.Contains(r.Body, `"n1"`) || !strings.Contains(r.Body, `"n2"`) {
			t.Errorf("the long poll has returned %v", r)
		}
		n.want("DELETE services/web/n1", "", 204, "")
		n.want("PUT services/web/n1", first, 200, `"drained"`)
		n.want("PUT services/web/n2", "addr=10.0.0.2:80&failing=disk+full", 200, `"failing"`)
		n.lists("web?all", "n1:drained n2:failing")
		n.resolves("web", "NOERROR")
		n.want("GET /metrics", "", 200, "kvorum_services_down 1")
		n.want("DELETE services/web/n1/drain", "", 204, "")
		n.want("PUT services/web/n1", first, 200, `"passing"`)
		n.lists("web", "n1:passing")
		for _, instance := range []string{"web/n1", "web/n2", "other/x"} {
			n.want("DELETE services/"+instance, "", 204, "")
		}
		n.resolves("web", "NXDOMAIN")
		// Only the lease of the endpoint that was drained is left to expire.
		if leases := member.want("POST /v3/lease/leases", "{}", 200, "").Body; strings.Count(leases, `"ID"`) > round+1 {
			t.Errorf("leases are left: %s", leases)
		}
	}
}

func TestHTTP_SilentInstancesAreTheLastResort(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	n.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=2", 200, "")
	n.want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600", 200, "")
	n.lists("web?all", "n1:silent n2:passing")
	n.resolves("web", "NOERROR 10.0.0.2")
	n.want("PUT services/web/n2", "addr=10.0.0.2:80&failing=x", 200, "")
	n.lists("web", "n1:silent")
	n.resolves("web", "NOERROR 10.0.0.1")
	n.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=2", 200, `"passing"`)
}

func TestHTTP_RejectsBadRequests(t *testing.T) {
	t.Parallel()
	_, member := startMember(t, "--cors=*")
	before := member.revision()
	for _, n := range []node{member, member.startProxy("--cors=*")} {
		for body, field := range map[string]string{
			"addr=10.0.0.1": "addr", "addr=:80": "addr", "addr=": "addr",
			"addr=0.0.0.0:80": "addr", "addr=a%3Bb:80": "addr",
			"ttl=0": "ttl", "ttl=2.5": "ttl", "ttl=NaN": "ttl", "ttl=5&ttl=6": "ttl",
			"weight=0": "weight", "meta=x": "meta",
			"note=a%0Ab": "note", "tag=": "tag",
		} {
			n.want("PUT services/web/n1", body, 400, `"field":"`+field+`"`)
		}
		n.want("PUT services/Web/n1", "", 400, `"field":"name"`)
		n.want("PUT services/web/a%2Fb", "", 400, `"field":"id"`)
		n.want("PUT services/web/n1", "address=10.0.0.1:80", 400, "unknown")
		n.want("PUT services/web/n1", "note="+strings.Repeat("x", 100_000), 413, "larger")
		n.want("POST services/web/n1", "", 405, "PUT, DELETE")
		n.want("PUT services/web/none/drain", "", 404, "no instance")
		n.want("GET /v1/health/service/web?filter=x", "", 400, "filter")
		page := n.with("Origin", "https://other.example")
		for _, request := range []string{"PUT services/web/n1", "GET services",
			"GET cluster", "GET /v1/catalog/services"} {
			page.want(request, "", 403, "another site")
		}
	}
	if after := member.revision(); after != before {
		t.Errorf("rejected requests have moved the revision from %s to %s", before, after)
	}
}

func TestHTTP_SharesKeysWithOtherPrograms(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	c := harness.Connect(t, clientv3.Config{Endpoints: []string{n.addr}})
	resolver, err := endpoints.NewManager(c, "/kvorum/services/web")
	must(t, err)
	must(t, resolver.AddEndpoint(t.Context(), "/kvorum/services/web/go", endpoints.Endpoint{Addr: "10.0.0.9:80"}))
	for _, key := range []string{"web/text", "web.state/state", "web.drained/n1"} {
		_, err = c.Put(t.Context(), "/kvorum/services/"+key, "mine")
		must(t, err)
	}
	n.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, `"passing"`)
	n.lists("web?all", "go:passing n1:passing")
	found, err := resolver.List(t.Context())
	must(t, err)
	if addr := found["/kvorum/services/web/n1"].Addr; addr != "10.0.0.1:80" || len(found) != 2 {
		t.Errorf("etcd's resolver finds %v", found)
	}
	before := n.revision()
	for _, request := range []string{
		"PUT services/web/go", "DELETE services/web/go", "PUT services/web/go/drain", "PUT services/web/text",
		"PUT services/web/state", "DELETE services/web/state",
		"PUT services/web/n1/drain", "DELETE services/web/n1/drain",
	} {
		n.want(request, "", 409, "another program")
	}
	if after := n.revision(); after != before {
		t.Errorf("foreign keys were changed between the revisions %s and %s", before, after)
	}
}

func TestHTTP_AppliesPermissions(t *testing.T) {
	t.Parallel()
	_, member := startMember(t)
	member.want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 200, "")
	for _, args := range []string{
		"user add root:pw", "user add ann:pw", "user add proxy:pw", "role add web", "role add dns", "role add all",
		"role grant-permission web readwrite --service web",
		"role grant-permission dns read --prefix /kvorum/services/web",
		"role grant-permission all read --prefix /kvorum/services/",
		"user grant-role ann web", "user grant-role proxy dns", "user grant-role proxy all", "auth enable",
	} {
		member.run(args)
	}
	cookie, err := http.ParseSetCookie(
		member.want("POST session", `{"name":"ann","password":"pw"}`, 200, "").Header.Get("Set-Cookie"))
	must(t, err)
	caching, plain := member.startProxy("--services-user=proxy:pw"), member.startProxy()
	for _, n := range []node{member, caching, plain} {
		var login struct{ Token string }
		must(t, json.Unmarshal([]byte(n.want("POST session", `{"name":"ann","password":"pw"}`, 200, "").Body), &login))
		n.with("Authorization", login.Token).want("GET session", "", 200, `"user":"ann"`)
		ann := n.as("ann")
		ann.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, `"passing"`)
		if n.addr == plain.addr {
			n.resolves("web", "SERVFAIL")
		} else {
			n.resolves("web", "NOERROR 10.0.0.1")
			n.resolves("db", "NXDOMAIN")
			ann.want("GET /v1/catalog/services", "", 200, `{"web":[]}`)
		}
		ann.lists("web", "n1:passing")
		n.with("Authorization", cookie.Value).lists("web", "n1:passing")
		n.want("GET /v1/health/service/web?token="+url.QueryEscape(cookie.Value), "", 200, `"web-n1"`)
		browser := n.with("Cookie", cookie.Name+"="+cookie.Value)
		browser.with("Kvorum-Console", "1").lists("web", "n1:passing")
		for _, unknown := range []node{n, browser, n.as("eve"), n.with("Authorization", "wrong")} {
			unknown.want("GET services/web", "", 401, "")
			unknown.want("GET services", "", 401, "")
			unknown.want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 401, "")
		}
		ann.want("GET services/db", "", 403, "")
		ann.want("GET folder?prefix=/", "", 403, "")
		ann.want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 403, "")
		n.as("proxy").want("PUT services/db/n1", "addr=10.0.0.5:5432&ttl=600", 403, "")
		n.as("proxy").want("PUT services/db/n1/drain", "", 403, "")
	}
	member.want("GET services", "", 401, "")
	member.run("events --user=root:pw")
	if p := member.start("register", "db", "--user=ann:pw", "--", "sleep", "600"); p.exit() != 10 {
		t.Errorf("register without the permission has exited with %d", p.exit())
	}
	member.start("register", "web", ":81", "--no-check", "--id=n2", "--user=ann:pw")
	member.as("ann").lists("web", "n1:passing n2:passing")
	member.run("user revoke-role ann web --user=root:pw")
	for _, n := range []node{member, caching, plain} {
		n.as("ann").awaits("GET services/web", "permission denied")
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
			requests = append(requests, strings.ToUpper(method)+" "+braces.Replace(path[1:]))
		}
	}
	if len(requests) < 50 {
		t.Fatalf("only %d routes are described", len(requests))
	}
	return requests
}

func TestHTTP_ServesWhatTheSettingsAllow(t *testing.T) {
	t.Parallel()
	_, off := startMember(t, "--console=off")
	for _, request := range append(documentedRoutes(t), "GET /v1/catalog/services", "GET /ui/", "GET /") {
		off.want(request, "", 404, "page not found")
	}
	off.startProxy().want("POST export", "{}", 404, "")
	off.start("register", "web", "10.0.0.1:80", "--no-check")
	off.resolves("web", "NOERROR 10.0.0.1")

	_, api := startMember(t, "--console=api")
	api.want("GET /ui/", "", 404, "")
	api.startProxy().want("GET ls", "", 200, `"entries"`)
	api.startProxy("--namespace=/a/").want("GET ls", "", 403, "--namespace")
}

func TestFolder_MissesNoChange(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	poll := func(since, want string) string {
		t.Helper()
		return n.want("GET folder?prefix=/c/&wait=10m&since="+since, "", 200,
			`"keys":`+want).Header.Get("Kvorum-Revision")
	}
	n.want("PUT /v2/keys/c/d/a?value=1", "", 201, "")
	since := poll("0", `{"d/a":"1"}`)
	n.want("GET folder?prefix=/c/&wait=50ms&since="+since, "", 200, `{"d/a":"1"}`)
	time.AfterFunc(100*time.Millisecond, func() { n.send("PUT /v2/keys/c/b?value=%FF", "") })
	since = poll(since, `{"d/a":"1"},"keys_base64":{"Yg==":"/w=="}`)
	n.run("del /c/b")
	poll(since, `{"d/a":"1"}}`)
	n.run("put /other 1")
	n.run("compaction " + n.revision())
	poll(since, `{"d/a":"1"}}`)
	poll("1000000", `{"d/a":"1"}}`) // as after a restore
}

func TestFolder_TellsALostStoreFromADeletion(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	const poll = "GET folder?prefix=/c/&wait=50ms&since="
	for _, server := range []node{n, n.startProxy()} {
		server.want(poll+"1000000", "", 409, "the store was replaced")
		server.want(poll+"1&had_keys=true", "", 409, "the store was replaced")
		server.want(poll+"1", "", 200, `"keys":{}`)
	}
	time.AfterFunc(100*time.Millisecond, func() { n.send("PUT kv?key=/c/a", "1") })
	since := n.want("GET folder?prefix=/c/&wait=10m&since=1000000", "", 200, `{"a":"1"}`).Header.Get("Kvorum-Revision")
	n.run("del /c/a")
	n.want(poll+since+"&had_keys=true", "", 200, `"keys":{}`)
}

func TestRegistration_AcceptsTags(t *testing.T) {
	t.Parallel()
	_, member := startMember(t)
	member.want("PUT services/web/n1", `{"addr":"10.0.0.1:80","ttl":600,"tags":["a","b"]}`, 200, `"passing"`)
	member.awaits("GET services/web", `"tags":["a","b"]`)
}
