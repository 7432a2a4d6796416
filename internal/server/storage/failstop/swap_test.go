package failstop

import (
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A new or restored cluster can have the IDs of a running etcd cluster, and must not stop its members.
func TestMissedTakeover_OnlyAfterAConversion(t *testing.T) {
	for _, loaded := range []bool{false, true} {
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		if err != nil {
			t.Fatal(err)
		}
		start := m.Bootstrap
		if loaded {
			l, err := m.Load()
			if err != nil {
				t.Fatal(err)
			}
			start = l.Finish
		}
		members := []state.Member{{ID: 1, Name: "m1", PeerURLs: []string{"http://m1"}}, {ID: 2, PeerURLs: []string{"http://m2"}}}
		if err := start(state.Genesis{Cluster: 1, Members: members, Index: 1, Term: 1, Format: state.Format}); err != nil {
			t.Fatal(err)
		}
		for id, want := range map[state.MemberID]bool{1: loaded, 2: false, 3: false} {
			if got := MissedTakeover(m.View(), id); got != want {
				t.Errorf("loaded: %t, member %d: got %t", loaded, id, got)
			}
		}
	}
}
