package restore_test

import (
	"errors"
	"testing"

	"github.com/kvorum/kvorum/internal/server/restore"
)

func TestBest(t *testing.T) {
	damaged := restore.Remains{Dir: "damaged", Err: errors.New("damaged"), Term: 9}
	for _, c := range []struct {
		name string
		all  []restore.Remains
		best string // "": an error
	}{
		{"the last entry decides", []restore.Remains{{Dir: "a", Term: 2, Index: 7, Commit: 7}, damaged, {Dir: "b", Term: 2, Index: 8, Commit: 3}}, "b"},
		{"its term decides first", []restore.Remains{{Dir: "a", Term: 3, Index: 7}, {Dir: "b", Term: 2, Index: 8}}, "a"},
		{"two clusters", []restore.Remains{{Dir: "a", Cluster: 1}, {Dir: "b", Cluster: 2}}, ""},
		{"none", []restore.Remains{damaged}, ""},
	} {
		if best, err := restore.Best(c.all); (err != nil) != (c.best == "") || err == nil && best.Dir != c.best {
			t.Errorf("%s: got %q, %v", c.name, best.Dir, err)
		}
	}
}

func TestComplete(t *testing.T) {
	left := func(ids ...uint64) (all []restore.Remains) {
		for _, id := range ids {
			all = append(all, restore.Remains{ID: id})
		}
		return all
	}
	for _, c := range []struct {
		name   string
		voters [][]uint64
		left   []restore.Remains
		want   bool
	}{
		{"the only member", [][]uint64{{1}}, left(1), true},
		{"one of two", [][]uint64{{1, 2}}, left(1), true}, // both have stored each change
		{"one of three", [][]uint64{{1, 2, 3}}, left(1), false},
		{"two of three", [][]uint64{{1, 2, 3}}, left(1, 3), true},
		{"two of three, one damaged", [][]uint64{{1, 2, 3}}, append(left(1), restore.Remains{ID: 2, Err: errors.New("damaged")}), false},
		{"one of three and a learner", [][]uint64{{1, 2, 3}}, left(1, 4), false},
		{"two of five, of which one may have been removed", [][]uint64{{1, 2, 3, 4, 5}, {1, 2, 3, 4}}, left(1, 2), false},
	} {
		if got := restore.Complete(restore.Remains{Voters: c.voters}, c.left); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
