package takeover

import (
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

func TestVerify(t *testing.T) {
	for name, c := range map[string]struct {
		voters      int
		isVoter     bool
		comparisons []Comparison
		want        Verdict
	}{
		"the only voter":              {1, true, nil, Confirmed},
		"no response":                 {3, true, nil, Unconfirmed},
		"another one is damaged":      {3, true, []Comparison{{9, true}, {9, false}}, Confirmed},
		"this one is damaged":         {3, true, []Comparison{{9, false}, {9, false}}, Disputed},
		"one against one":             {3, true, []Comparison{{9, false}}, Disputed},
		"agreement before the damage": {3, true, []Comparison{{5, true}, {9, false}}, Disputed},
		"two of five":                 {5, true, []Comparison{{9, true}}, Unconfirmed},
		"a learner":                   {3, false, []Comparison{{9, true}}, Unconfirmed},
	} {
		if got := Verify(c.voters, c.isVoter, c.comparisons); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestOutcome_Covers(t *testing.T) {
	at := func(term, index uint64) lineage.EtcdPosition { return lineage.EtcdPosition{Term: term, Index: index} }
	for name, c := range map[string]struct {
		committed, last lineage.EtcdPosition
		hasLeader, want bool
	}{
		"a follower":                    {at(3, 8), at(3, 9), false, true},
		"the last leader":               {at(3, 10), at(3, 20), false, true},
		"a deposed leader":              {at(2, 5), at(2, 20), false, true},
		"later commits":                 {at(3, 11), at(3, 11), true, false},
		"other commits":                 {at(4, 9), at(4, 9), true, false},
		"entries that may be committed": {at(3, 10), at(4, 12), false, false},
		"entries that most voters lack": {at(3, 10), at(4, 12), true, true},
	} {
		if got := (Outcome{at(3, 10), c.hasLeader}).Covers(c.committed, c.last); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
