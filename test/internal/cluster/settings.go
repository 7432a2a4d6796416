//go:build process && unix

package cluster

import (
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// settings are the ways in which users deploy kvorum.
var settings = []struct {
	name string
	Options
}{
	{"direct", Options{Members: 3}},
	{"proxy", Options{Members: 3, Proxy: true}},
	{"secure", Options{Members: 3, Secure: true}},
	{"secure proxy", Options{Members: 3, Secure: true, Proxy: true}},
	{"namespace", Options{Members: 3, Secure: true, Proxy: true, Namespace: "/team/"}},
	{"distant", Options{Members: 3, Distant: true}},
	{"unprivileged", Options{Secure: true, Proxy: true, Unprivileged: true}},
	{"last release", Options{LastRelease: 1}},
	{"during an upgrade", Options{Members: 3, LastRelease: 2}},
	{"etcd", Options{Etcd: true, Proxy: true}},
	{"secure etcd", Options{Etcd: true, Proxy: true, Secure: true}},
}

// InEachSetting runs a test in each setting, on virtual time where that is possible. The others belong to the full tier. Where
// authentication is enabled, the application has only the grants.
func InEachSetting(t *testing.T, grants []string, test func(t *testing.T, c *Cluster)) {
	for _, s := range settings {
		t.Run(s.name, func(t *testing.T) {
			s.Grants = grants
			if !s.needsProcesses() {
				Virtual(t, s.Options, test)
				return
			}
			testenv.Full(t)
			t.Parallel()
			test(t, Start(t, s.Options))
		})
	}
}
