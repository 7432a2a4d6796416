//go:build process

package clients

import (
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// proxyGrant is the permission of the proxy's own user in the guide.
const proxyGrant = "read --prefix /kvorum/services/"

// resolveAtFrozenProxy checks that resolve returns its list without a request. A request would take the 5 s of its timeout, in
// every call, so the test tolerates slow calls on a busy machine.
func (s *greeters) resolveAtFrozenProxy() {
	thaw := s.Proxy.Freeze()
	for _, g := range s.all {
		wait.For(s.t, g.name+" to resolve without waiting", func() bool {
			began := time.Now()
			if !s.resolvesAll(g) {
				s.t.Fatalf("%s has forgotten the instances: %s", g.name, g.get("/instances"))
			}
			return time.Since(began) < time.Second
		})
	}
	thaw()
}

// resolveWithoutCluster restarts the examples while no member runs. The proxy must have the list, with the user that the guide
// gives it.
func (s *greeters) resolveWithoutCluster(greeting string) {
	guide := read(s.t, "../../docs/guides/languages.md")
	for _, step := range []string{"role grant-permission dns " + proxyGrant, "export KVORUM_SERVICES_USER=proxy:"} {
		if !strings.Contains(guide, step) {
			s.t.Errorf("the guide lacks the step %q", step)
		}
	}
	s.awaitHealthy(greeting)
	s.User().AwaitMatch("GET services/greeter", `("status":"passing".*){3}`)
	for _, m := range s.Members {
		m.Kill()
	}
	for _, g := range s.all {
		g.child.Kill()
	}
	s.start(s.Proxy.URL)
	s.awaitGreeting(greeting)
	for _, g := range s.all {
		wait.For(s.t, g.name+" to resolve all instances", func() bool { return s.resolvesAll(g) })
	}
}
