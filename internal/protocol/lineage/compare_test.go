package lineage

import "testing"

func TestCompare(t *testing.T) {
	named := func(l Lineage, id byte) Lineage { l.ID = ID{id}; return l }
	first, other := Lineage{ID: ID{1}}, Lineage{ID: ID{2}}
	unstarted := first.Fork(7)
	child, sibling := named(unstarted, 3), named(first.Fork(5), 4)
	at := func(l Lineage, revision int64) Copy { return Copy{Lineage: l, Revision: revision} }
	for i, tt := range []struct {
		a, b      Copy
		histories Relation
		copies    Relation
		ahead     int
	}{
		{at(first, 3), at(first, 3), Same, Same, 0},
		{at(first, 4), at(first, 3), Same, Same, 1},
		{Copy{first, 3, 3, 10}, Copy{first, 9, 2, 20}, Same, Same, 1}, // the later term wins
		{Copy{first, 3, 2, 21}, Copy{first, 3, 2, 20}, Same, Same, 1},
		{Copy{first, 3, 2, 21}, at(first, 4), Same, Same, -1},
		{at(Lineage{}, 3), at(Lineage{}, 3), Unknown, Unknown, 0},
		{at(first, 3), at(Lineage{}, 2), Unknown, Unknown, 0},
		{at(Lineage{}, 3), at(unstarted, 7), Unknown, Unknown, 0},
		{at(unstarted, 7), at(child, 9), Unknown, Unknown, 0},
		{Copy{first, 1, 9, 9}, Copy{other, 50, 2, 60}, Foreign, Foreign, 0},
		{at(first, 3), at(Lineage{}.Fork(7), 7), Foreign, Foreign, 0},
		{at(first, 7), at(child, 9), AncestorOf, AncestorOf, -1},
		{at(first, 7), at(unstarted, 7), AncestorOf, AncestorOf, -1},
		{at(first, 8), at(child, 9), AncestorOf, Diverged, 0},
		{at(first, 6), at(named(child.Fork(9), 5), 9), AncestorOf, AncestorOf, -1},
		{at(child, 9), at(child.Fork(9), 9), AncestorOf, AncestorOf, -1},
		{at(child, 9), at(sibling, 9), Diverged, Diverged, 0},
	} {
		for range 2 {
			histories := tt.a.Lineage.Compare(tt.b.Lineage)
			if copies, ahead := tt.a.Compare(tt.b); histories != tt.histories || copies != tt.copies || ahead != tt.ahead {
				t.Errorf("case %d: got %v, %v, %d; want %v, %v, %d", i, histories, copies, ahead, tt.histories,
					tt.copies, tt.ahead)
			}
			tt.a, tt.b, tt.ahead = tt.b, tt.a, -tt.ahead
			for _, r := range []*Relation{&tt.histories, &tt.copies} {
				if *r == AncestorOf {
					*r = Descendant
				}
			}
		}
	}
}
