//go:build process

package crash

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A member with a damaged log waits for an operator, unless it has --initial-cluster-state=auto.
func TestDamagedLog_RejoinsWithAuto(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, repairFlags)
	m := c.members[2]
	const key = "a key that is damaged"
	_, err := m.client.Put(t.Context(), key, key)
	must(t, err)
	c.stop(m)
	segment := largest(t, filepath.Join(m.dir, "wal", "*.wal"))
	edit(t, segment, func(b []byte) []byte { return bytes.ReplaceAll(b, []byte(key), bytes.ToUpper([]byte(key))) })

	for range 2 {
		c.start(m, "new")
		m.refused(t, "is damaged", "kvorum rejoin --data-dir "+m.dir+" --join ", c.members[0].peer, c.members[1].peer)
	}
	auto := []string{"--initial-cluster-state=auto", "--join=" + c.members[0].peer + "," + c.members[1].peer + "," + m.peer}
	c.join(m, auto...)
	m.refused(t, "is damaged", "joins as a new one")
	if log := m.Log.String(); strings.Contains(log, "kvorum rejoin") {
		t.Errorf("a restart suffices, but the member advises a command:\n%s", log)
	}
	c.join(m, auto...)
	m.ready(t, m.client)
	if r, err := m.client.Get(t.Context(), key); err != nil || r.Count != 1 {
		t.Errorf("got %v, %v", r, err)
	}

	kept, _ := filepath.Glob(filepath.Join(m.dir, "replaced-*", "wal", filepath.Base(segment)))
	if id := c.status(m).Header.MemberId; id == m.id || len(m.list(t)) != 3 || len(kept) != 1 {
		t.Errorf("member %x has become %x of %v, and has kept %v", m.id, id, m.list(t), kept)
	}
}
