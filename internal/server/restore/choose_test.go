package restore

import (
	"errors"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// voter returns the directory of a member of a cluster of three, with a log that is committed.
func voter(id uint64, history byte, term, index uint64, change ...func(*Remains)) Remains {
	r := Remains{
		Dir: string(rune('a' + id - 1)), ID: id, History: lineage.Lineage{ID: lineage.ID{history}},
		Term: term, Index: index, Commit: index, Revision: int64(index), Voters: [][]uint64{{1, 2, 3}},
	}
	for _, f := range change {
		f(&r)
	}
	return r
}

func TestBest_ProvesOneHistory(t *testing.T) {
	sample := func(sum uint32, committed int64) func(*Remains) {
		return func(r *Remains) { r.Sample = Sample{map[int64]uint32{5: sum}, committed} }
	}
	run := func(member, incarnation, token uint64) func(*Remains) {
		return func(r *Remains) {
			r.runs = map[uint64]lineage.Run{member: {Incarnation: incarnation, Token: token}}
		}
	}
	forced := func(r *Remains) {
		r.History.Ancestors, r.Voters = []lineage.Ancestor{{ID: lineage.ID{1}, Revision: 7}}, [][]uint64{{r.ID}}
	}
	uncommitted := func(r *Remains) { r.Commit = 3 }
	stopped := func(r *Remains) { r.Doubt = "it was stopped" }
	for name, c := range map[string]struct {
		a, b Remains
		want string // the best directory, and "!" if it is complete; "": a conflict
	}{
		"one history":            {voter(1, 1, 2, 7), voter(2, 1, 2, 8), "b!"},
		"a deposed leader":       {voter(1, 1, 2, 29, uncommitted), voter(2, 1, 3, 13), "b!"},
		"an emptied member":      {voter(1, 2, 9, 60), voter(2, 1, 2, 50), ""},
		"emptied, without IDs":   {voter(1, 0, 9, 10), voter(2, 0, 2, 50), ""},
		"without IDs":            {voter(1, 0, 2, 7), voter(2, 0, 2, 8), "b"},
		"one without an ID":      {voter(1, 0, 2, 7), voter(2, 1, 2, 8), "b"},
		"the same changes":       {voter(1, 0, 2, 7, sample(1, 7)), voter(2, 0, 2, 8, sample(1, 8)), "b!"},
		"other changes":          {voter(1, 1, 2, 7, sample(1, 7)), voter(2, 1, 3, 8, sample(2, 8)), ""},
		"other uncommitted ones": {voter(1, 1, 2, 7, sample(1, 3)), voter(2, 1, 3, 8, sample(2, 8)), "b!"},
		"a started clone":        {voter(1, 1, 2, 7, run(3, 2, 1)), voter(2, 1, 3, 8, run(3, 2, 2)), ""},
		"an older copy":          {voter(1, 1, 2, 7, run(1, 1, 1)), voter(2, 1, 3, 8, run(1, 2, 2)), "b"},
		"known to be reverted":   {voter(1, 1, 2, 7, stopped), voter(2, 1, 2, 8), "b"},
		"an ancestor":            {voter(1, 1, 9, 7), voter(2, 2, 3, 8, forced), "b!"},
		"an ancestor that ran":   {voter(1, 1, 2, 8), voter(2, 2, 3, 9, forced), ""},
	} {
		for _, all := range [][]Remains{{c.a, c.b}, {c.b, c.a}} {
			best, err := Best(all)
			if conflict := (*ConflictError)(nil); err != nil && (!errors.As(err, &conflict) || len(conflict.Groups) != 2) {
				t.Errorf("%s: %v", name, err)
			}
			got := best.Dir
			if err == nil && Complete(best, all) {
				got += "!"
			}
			if got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
			if len(got) == 1 && c.a.Unproven(best, all) == "" {
				t.Errorf("%s: no reason is given", name)
			}
		}
	}
}
