//go:build process

package crash

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestDiscovery_FoundsCluster(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	registry := newSite(t)
	process := registry.start(t)
	known := registry.client(t)
	process.ready(t, known)
	ctx := t.Context()

	c := &cluster{t: t}
	flags := []string{"--discovery-token=fleet", "--discovery-endpoints=" + registry.addr}
	early := c.newMember()
	c.join(early, flags...)
	if code := early.ExitCode(t); code != 1 || !strings.Contains(early.Log.String(), "discovery: size key not found") {
		t.Errorf("without a size it ended with %d:\n%s", code, early.Log)
	}

	if _, err := known.Put(ctx, "/_etcd/registry/fleet/_config/size", "3"); err != nil {
		t.Fatal(err)
	}
	c.members = nil
	for range 3 {
		c.join(c.newMember(), flags...)
	}
	for _, m := range c.members {
		c.awaitLog(m, "ready to serve client requests")
	}
	if list := c.members[0].list(t); len(list) != 3 {
		t.Errorf("members %v", list)
	}

	late := c.newMember()
	late.name = "late"
	c.join(late, flags...)
	if code := late.ExitCode(t); code != 1 || !strings.Contains(late.Log.String(), "discovery: cluster is full") {
		t.Errorf("one too many ended with %d:\n%s", code, late.Log)
	}
}
