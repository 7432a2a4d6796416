package etcdsnapshot_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestAdminRecords_SurviveSnapshotsAndChanges(t *testing.T) {
	s := newStore(t)
	s.apply(state.Put, put("a", 0))
	s.apply(state.Administer, state.SetAdminRecord("quota", "/a\x00\xff", []byte("1")))
	s.apply(state.Administer, state.SetAdminRecord("quota-b", "", nil))
	same := func(m *state.Machine) {
		t.Helper()
		if d := cmp.Diff(s.View().Users().AllRecords(), m.View().Users().AllRecords()); d != "" {
			t.Error(d)
		}
		if want, got := s.View().Users().Revision(), m.View().Users().Revision(); want != got {
			t.Errorf("revision of users %d, want %d", got, want)
		}
	}
	base := save(t, s.Machine)
	same(load(t, base))

	s.apply(state.Administer, state.DeleteAdminRecord("quota-b", ""))
	s.apply(state.Administer, state.SetAdminRecord("other", "x", []byte("2")))
	same(loadAll(t, parse(t, base), 2, changes(t, s.Machine, 2)))
}
