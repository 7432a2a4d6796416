package plan

import (
	"errors"
	"testing"
)

// Otherwise two moves in opposite directions could each delete its original and rely on the other's.
func TestCopy_MoveDependsOnAnEqualDestination(t *testing.T) {
	from := Folder{Prefix: "a/", Keys: List([]Key{{Name: "a/k", Value: []byte("v"), Revision: 2}})}
	to := Folder{Prefix: "b/", Keys: List([]Key{{Name: "b/k", Value: []byte("v"), Revision: 3}})}
	p, err := Copy(from, to, Move, ChangeTTLs)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range Txn(p.Changes).Compare {
		if string(c.Key) == "b/k" && c.GetModRevision() == 3 {
			return
		}
	}
	t.Errorf("the transaction does not compare the destination: %v", Txn(p.Changes))
}

func TestCopy(t *testing.T) {
	for _, test := range []struct {
		name, from, to string
		mode           Mode
		ttls           TTLs
		want           outcome
		writes         int
	}{
		{name: "nothing", to: "k=1"},
		{name: "copies no lease or TTL", from: "l=1@lease t=1@ttl", to: "other=1", writes: 2,
			want: outcome{changes: "+b/l=1 +b/t=1"}},
		{name: "marks other values", from: "d=1 e=1", to: "d=2 e=1", writes: 2,
			want: outcome{changes: "b/d=1!differs b/e=1"}},
		{name: "replaces owned keys", from: "l=1 t=1", to: "l=1@lease t=1@ttl", writes: 2,
			want: outcome{changes: "b/l=1 b/t=1", warnings: []string{losesTTL + ": b/t", losesLease + ": b/l"}}},
		{name: "moves leases, and deletes last", from: "k=1 l=1@lease", mode: Move, writes: 2,
			want: outcome{changes: "+b/k=1 +b/l=1@7 -a/k -a/l"}},
		{name: "resumes a move", from: "l=1@lease", to: "l=1@lease", mode: Move, writes: 1,
			want: outcome{changes: "b/l=1@7 -a/l"}},
		{name: "moves onto another lease", from: "l=1@lease", to: "l=1@other", mode: Move, writes: 1,
			want: outcome{changes: "b/l=1@7 -a/l", warnings: []string{losesLease}}},
		{name: "moves a TTL", from: "t=1@ttl", mode: Move, writes: 1,
			want: outcome{changes: "+b/t=1 -a/t", warnings: []string{losesTTL}}},
		{name: "skips a TTL", from: "k=1 t=1@ttl", mode: Move, ttls: SkipTTLs, writes: 1,
			want: outcome{changes: "+b/k=1 -a/k", owned: 1, expiring: 1}},
		{name: "takes no lease to another cluster", from: "l=1@lease", mode: MoveAway, writes: 1,
			want: outcome{changes: "+b/l=1 -a/l"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			p, err := Copy(parseFolder("a/", test.from), parseFolder("b/", test.to), test.mode, test.ttls)
			if err != nil || p.Writes != test.writes {
				t.Fatalf("%d writes, %v; want %d", p.Writes, err, test.writes)
			}
			test.want.check(t, &p.Plan)
		})
	}
}

func TestCopy_RejectsAKeyThatIsMovedAndReplaced(t *testing.T) {
	_, err := Copy(parseFolder("a/", "k=1 s/k=2"), parseFolder("a/s/", "k=2"), Move, ChangeTTLs)
	if want := InvalidError("a/s/k is both moved and replaced"); !errors.Is(err, want) {
		t.Errorf("the error is %v", err)
	}
}

func TestCheckApart(t *testing.T) {
	for _, test := range []struct {
		from, to        string
		isFolder, apart bool
	}{
		{"a", "a", false, false}, {"a", "ab", false, true},
		{"a/", "a/b/", true, false}, {"a/b/", "a/", true, false}, {"a/", "ab/", true, true},
	} {
		if err := CheckApart(test.from, test.to, test.isFolder); (err == nil) != test.apart {
			t.Errorf("%s to %s: %v", test.from, test.to, err)
		}
	}
}
