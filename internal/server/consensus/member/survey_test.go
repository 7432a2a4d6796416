package member

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestFullDisks_CountTheLeaderAmongTheOthers(t *testing.T) {
	m, err := Open(testOptions(vfs.NewMem(), true, keepFew))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	members := []state.Member{{ID: testID}, {ID: 2}, {ID: 3}}
	well, full := health.Facts{Term: 2}, health.Facts{Term: 2, DiskFull: true}
	for _, test := range []struct {
		what     string
		facts    []health.Facts
		caughtUp bool // member 2
		want     []state.MemberID
		now      bool
	}{
		{"one follower", []health.Facts{well, well, full}, true, nil, false},
		{"one follower, and the other lags", []health.Facts{well, well, full}, false, []state.MemberID{3}, false},
		{"one follower, and the other is down", []health.Facts{well, {}, full}, true, []state.MemberID{3}, false},
		{"both followers", []health.Facts{well, full, full}, true, []state.MemberID{2, 3}, true},
	} {
		status := &replica.Status{Progress: []replica.Progress{{ID: 2, CaughtUp: test.caughtUp}, {ID: 3, CaughtUp: true}}}
		caughtUp := func(id state.MemberID) bool { return m.survey.caughtUp(m.View(), status, id) }
		if got, now := judgeFullDisks(members, test.facts, caughtUp); !slices.Equal(got, test.want) || now != test.now {
			t.Errorf("%s: %v, now %v", test.what, got, now)
		}
	}
}
