package syncdir

import (
	"testing"

	"github.com/spf13/pflag"
)

func TestConfdSettings_ConnectOnlyToNodesOfEtcd(t *testing.T) {
	for backend, want := range map[string]string{"": "node ann", "etcdv3": "node ann", "consul": " "} {
		var flags pflag.FlagSet
		endpoints, user := flags.String("endpoints", "", ""), flags.String("user", "", "")
		c := confdSettings{Backend: backend, Nodes: []string{"node"}, BasicAuth: true, Username: "ann"}
		err := c.setFlags(&flags, t.Logf, t.Logf)
		if got := *endpoints + " " + *user; err != nil || got != want {
			t.Errorf("backend %q: got %q, %v; want %q", backend, got, err, want)
		}
	}
}
