package member

import (
	"testing"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

func TestRemovalConfirmed_BySuccessors(t *testing.T) {
	three := []uint64{1, 2, 3}
	for _, tt := range []struct {
		name      string
		voters    []uint64
		reporters map[uint64]uint64
		want      bool
	}{
		{"both others", three, map[uint64]uint64{2: 2, 3: 3}, true},
		{"one was replaced", three, map[uint64]uint64{2: 2, 3: 9}, true},
		{"both were replaced", three, map[uint64]uint64{2: 8, 3: 9}, true},
		{"one has the addresses of both", three, map[uint64]uint64{2: 9, 3: 9}, false},
		{"one has the address of the other", three, map[uint64]uint64{2: 2, 3: 2}, false},
		{"one alone", three, map[uint64]uint64{2: 9}, false},
		{"a learner has the address of a voter", three, map[uint64]uint64{4: 9, 2: 9, 3: 3}, true},
		{"this member has no data", nil, map[uint64]uint64{2: 2}, true},
		{"this member has no data, and is no former one", nil, nil, false},
	} {
		if got := removalConfirmed(&replica.Status{ID: 1, Voters: tt.voters}, tt.reporters); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}
