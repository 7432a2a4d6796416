package successor

import (
	"testing"
	"time"
)

func disk(syncs uint64, ms time.Duration) Traits {
	return Traits{Disk: Disk{Syncs: syncs, Mean: ms * time.Millisecond}}
}

func TestBest(t *testing.T) {
	slowPreferred := disk(100, 30)
	slowPreferred.Priority = 9
	for _, test := range []struct {
		what          string
		winner, loser Candidate
	}{
		{"not a witness", Candidate{Behind: true}, Candidate{Traits: Traits{Witness: true}, Match: 9}},
		{"not corrupt", Candidate{Behind: true}, Candidate{Traits: Traits{Corrupt: true, Priority: 9}}},
		{"reachable", Candidate{Behind: true}, Candidate{Traits: Traits{Unreachable: true}}},
		{"caught up before a fast disk", Candidate{Traits: disk(100, 30)}, Candidate{Traits: disk(100, 1), Behind: true}},
		{"a fast disk before priority", Candidate{Traits: disk(100, 2)}, Candidate{Traits: slowPreferred}},
		{"priority before the log", Candidate{Traits: Traits{Priority: 1}, Match: 8}, Candidate{Match: 9}},
		{"the log before a slightly faster disk", Candidate{Traits: disk(100, 3), Match: 9}, Candidate{Traits: disk(100, 2)}},
		{"the faster disk", Candidate{Traits: disk(100, 2)}, Candidate{Traits: disk(100, 3)}},
	} {
		test.winner.ID, test.loser.ID = 2, 1
		for _, all := range [][]Candidate{{test.winner, test.loser}, {test.loser, test.winner}} {
			if best, ok := Best(all); !ok || best.ID != 2 {
				t.Errorf("%s: chose %+v", test.what, best)
			}
		}
	}
	if best, ok := Best([]Candidate{{ID: 1, Traits: Traits{Witness: true}}}); ok {
		t.Errorf("chose %+v", best)
	}
}

func TestSlow(t *testing.T) {
	witness := disk(100, 1)
	witness.Witness = true
	for _, test := range []struct {
		what       string
		own, other Traits
		want       bool
	}{
		{"five times slower", disk(100, 10), disk(100, 2), true},
		{"slower, but fast enough", disk(100, 4), disk(100, 1), false},
		{"both are slow", disk(100, 200), disk(100, 60), false},
		{"few syncs", disk(3, 50), disk(3, 1), false},
		{"few syncs, very slow", disk(3, 200), disk(3, 1), true},
		{"nothing to compare with", disk(100, 50), Traits{}, false},
		{"very slow, nothing to compare with", disk(100, 200), Traits{}, true},
		{"only a witness is faster", disk(100, 50), witness, false},
	} {
		own := Candidate{ID: 1, Traits: test.own}
		if got := Slow(own, []Candidate{own, {ID: 2, Traits: test.other}}); got != test.want {
			t.Errorf("%s: %v", test.what, got)
		}
	}
}
