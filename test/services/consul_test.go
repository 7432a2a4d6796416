//go:build process && unix

package services

import (
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestConsul_HonorsOrRejectsEachRequest(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	server, member := c.Members[0], c.User()
	proxy := member.ViaProxy("")
	member.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600&tag=Prod&meta=secure=true", 200, "")
	for i, n := range []cluster.User{member, proxy} {
		// A consistent read sees a change that was made elsewhere.
		reason := "reason" + strings.Repeat("!", i)
		[]cluster.User{proxy, member}[i].Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600&failing="+reason, 200, "")
		n.Want("GET /v1/health/state/critical?consistent", "", 200, `[{"Node":"10.0.0.2","CheckID":"service:web-n2",`+
			`"Name":"kvorum","Status":"critical","Output":"`+reason+`"`)

		for path, want := range map[string]string{
			// Spring Cloud Consul sends these.
			"status/leader": `"` + n.Addr() + `"`, "catalog/services?wait=2s&token=": `{"web":["Prod"]}`,
			"health/service/Web?passing=true&token=&tag=prod": `"Meta":{"secure":"true"},"Port":80`,
			"health/service/my_svc?token=":                    "[]",
			"catalog/service/web?tag=PROD":                    `"ServiceAddress":"10.0.0.1","ServicePort":80`,

			"agent/self": `"NodeName":"kvorum"`, "status/peers": n.Addr(), "catalog/datacenters": `["dc1"]`,
			"catalog/nodes?index=&wait=": `"Node":"10.0.0.2"}]`, "health/state/warning": "[]",
			"health/checks/web?dc=prod&ns=default&filter=&stale&cached&near=_agent&max_stale=1s": "service:web-n1",
		} {
			n.Want("GET /v1/"+path, "", 200, want)
		}
		if r := n.Want("GET /v1/health/service/web?passing", "", 200, "n1"); strings.Contains(r.Body, "n2") {
			t.Errorf("a failing instance is passing: %s", r.Body)
		}
		for _, name := range strings.Fields("ns partition peer sameness-group filter node-meta hash index max_stale") {
			n.Want("GET /v1/health/service/web?"+name+"=x", "", 400, name)
		}
		n.With("X-Consul-Namespace", "team").Want("GET /v1/catalog/services", "", 400, "team")
		n.Want("GET /v1/health/state/sick", "", 400, "state")
		for _, request := range []string{
			"GET /v1/kv/a", "PUT /v1/kv/a", "DELETE /v1/kv/a", "PUT /v1/agent/service/register", "POST /v1/query",
			"GET /v1/health/connect/web", "GET /v1/catalog/node/n1",
		} {
			n.Want(request+"?recurse", "{", 501, request+" is not supported")
		}
	}

	server.Kill()
	proxy.Await("GET /v1/health/service/web?max_stale=1ms", "max_stale")
	proxy.Want("GET /v1/health/service/web?stale", "", 200, "web-n1")
	proxy.Want("GET /v1/status/leader", "", 200, `""`)
}

func TestSettings_SelectTheDatacenterAndUnscaledWeights(t *testing.T) {
	t.Parallel()
	flags := []string{"--consul-datacenter=prod", "--dns-unscaled-weights"}
	member := cluster.Start(t, cluster.Options{Flags: flags, DNS: true}).User()
	member.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600&weight=10", 200, "")
	member.Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600&weight=100", 200, "")
	wantWeights := func(n cluster.User, want uint16) {
		t.Helper()
		resolves(n, "web", "NOERROR 10.0.0.1 10.0.0.2")
		var sum uint16
		for _, record := range query(n, "web.service", dns.TypeSRV).Answer {
			sum += record.(*dns.SRV).Weight
		}
		if sum != want {
			t.Errorf("the weights add up to %d, want %d", sum, want)
		}
	}
	wantWeights(member.ViaProxy(""), 110*256)
	for _, n := range []cluster.User{member, member.ViaProxy("", flags...)} {
		wantWeights(n, 110)
		for _, path := range []string{"agent/self", "catalog/datacenters", "catalog/nodes", "health/service/web?dc=prod"} {
			n.Want("GET /v1/"+path, "", 200, `"prod"`)
		}
		n.Want("GET /v1/health/service/web?dc=dc1", "", 400, "use prod")
	}
}
