//go:build process

package crash

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
)

// join starts a member with --join.
func (c *cluster) join(m *clusterMember, flags ...string) {
	c.t.Helper()
	m.process = m.site.start(c.t, append([]string{"--name=" + m.name, "--heartbeat-interval=50", "--election-timeout=500"}, flags...)...)
}

func TestJoin_WithTLS(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	encrypted := func(m *clusterMember) []string {
		return []string{
			"--strict-reconfig-check=false", "--auto-tls", "--listen-client-urls=https://" + m.addr, "--advertise-client-urls=https://" + m.addr,
			"--peer-auto-tls", "--listen-peer-urls=https://" + m.peer,
		}
	}
	first := c.newMember()
	c.join(first, encrypted(first)...)
	c.awaitLog(first, "ready to serve client requests")
	for _, address := range []string{first.peer, first.addr} {
		m := c.newMember()
		c.join(m, append(encrypted(m), "--join="+address)...)
		c.awaitLog(m, "ready to serve client requests")
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + c.members[2].addr}, TLS: &tls.Config{InsecureSkipVerify: true}, Logger: zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if list, err := client.MemberList(ctx); err != nil || len(list.Members) != 3 {
		t.Errorf("members %v, %v", list, err)
	}
	if _, err := os.Stat(filepath.Join(c.members[2].dir, "identity.json")); err != nil {
		t.Error(err)
	}
}
