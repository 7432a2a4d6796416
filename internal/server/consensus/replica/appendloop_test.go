package replica

import (
	"math/rand/v2"
	"path"
	"slices"
	"testing"
)

// Removing all files at once can take longer than an election timeout, after which a leader resigns.
func TestReleaseFiles_YieldsToAppends(t *testing.T) {
	c := newCluster(rand.New(rand.NewPCG(1, 1)), 1)
	c.keep = 10
	m := c.members[1]
	m.machine.lazy = true
	restart(t, m)
	m.r.core.Campaign()
	settle(t, c)
	files := func() int {
		names, err := m.fs.List("log")
		if err != nil {
			t.Fatal(err)
		}
		return len(slices.DeleteFunc(names, func(name string) bool { return path.Ext(name) != ".wal" }))
	}
	propose := func() {
		m.step.Propose(make([]byte, 500))
		m.step.Round()
	}
	for files() < 20 {
		propose()
		settle(t, c)
	}
	m.r.durable.Store(m.machine.now.applied)

	before := files()
	propose()
	m.step.BeginAppend()
	m.r.appends.put(idleMarker)
	if _, err := m.step.Append(); err != nil {
		t.Fatal(err)
	}
	if now := files(); now != before-1 {
		t.Errorf("%d of %d files are left while an append waits, want one fewer", now, before)
	}
	if _, err := m.step.Append(); err != nil {
		t.Fatal(err)
	}
	if now := files(); now > before/2 {
		t.Errorf("%d of %d files are left when no append waits", now, before)
	}
}
