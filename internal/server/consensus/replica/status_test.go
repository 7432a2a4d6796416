package replica

import (
	"slices"
	"testing"
)

func TestRemovalConfirmed_NeedsAMajority(t *testing.T) {
	ids := func(all ...uint64) []uint64 { return all }
	for _, tt := range []struct {
		name   string
		status Status
		says   []uint64
		want   bool
	}{
		{"no other member says so", Status{Voters: ids(1, 2, 3)}, nil, false},
		{"one of three voters", Status{Voters: ids(1, 2, 3)}, ids(2), false},
		{"two of three voters", Status{Voters: ids(1, 2, 3)}, ids(2, 3), true},
		{"half of four voters", Status{Voters: ids(1, 2, 3, 4)}, ids(2, 3), false},
		{"one voter and one learner", Status{Voters: ids(1, 2, 3), Learners: ids(4)}, ids(2, 4), false},
		{"unknown members", Status{Voters: ids(1, 2, 3)}, ids(7, 8, 9), false},

		{"the other one of two", Status{Voters: ids(1, 2)}, ids(2), false},
		{"the other one of two, and the log", Status{Voters: ids(1, 2), RemovalPending: true}, ids(2), true},
		{"the log alone", Status{Voters: ids(1), RemovalPending: true}, nil, false},
		{"one of three voters, and the log", Status{Voters: ids(1, 2, 3), RemovalPending: true}, ids(2), true},
		{"one of four voters, and the log", Status{Voters: ids(1, 2, 3, 4), RemovalPending: true}, ids(2), false},

		{"it is applied, and no other member knows", Status{Voters: ids(2, 3)}, nil, false},
		{"it is applied, and a voter confirms it", Status{Voters: ids(2, 3)}, ids(3), true},
		{"it is applied, and a learner says so", Status{Voters: ids(2, 3), Learners: ids(4)}, ids(4), false},

		{"a learner, by the only voter", Status{Voters: ids(2), Learners: ids(1)}, ids(2), true},
		{"a learner, by one of two voters", Status{Voters: ids(2, 3), Learners: ids(1)}, ids(2), false},
		{"a member that has not started", Status{}, ids(2, 3), false},
	} {
		tt.status.ID = 1
		if got := tt.status.RemovalConfirmed(func(id uint64) bool { return slices.Contains(tt.says, id) }); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}
