package ordered

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

type number int

func (a number) Compare(b number) int { return cmp.Compare(a, b) }

// checkBalance fails the test unless a tree is sorted, checkBalance and counts correctly.
func checkBalance[T Element[T]](t *testing.T, n *Set[T]) {
	t.Helper()
	if n == nil {
		return
	}
	l, r := n.left.Len(), n.right.Len()
	if n.size != l+r+1 {
		t.Fatalf("%d elements, counted %d", l+r+1, n.size)
	}
	if l+r > 1 && (l > heavy*r || r > heavy*l) {
		t.Fatalf("%d elements on one side, %d on the other", l, r)
	}
	var last *T
	n.Each(func(item T) bool {
		if last != nil && (*last).Compare(item) >= 0 {
			t.Fatalf("%v before %v", *last, item)
		}
		last = &item
		return true
	})
	checkBalance(t, n.left)
	checkBalance(t, n.right)
}

// Sets are made from other sets. Each equals a slice and never changes.
func TestSet_MatchesSlice(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	type version struct {
		want []number
		set  *Set[number]
	}
	versions := []version{{}}
	for range 5000 {
		v := versions[r.IntN(len(versions))]
		x := number(r.IntN(500))
		i, found := slices.BinarySearch(v.want, x)
		if got, ok := v.set.Find(x); ok != found || ok && got != x {
			t.Fatalf("found %v %v of %v", got, ok, v.want)
		}
		from := v.want[i:]
		n := 0
		whole := v.set.From(x, func(y number) bool { n++; return y == from[n-1] && n < 50 })
		if want := min(50, len(from)); n != want || whole != (len(from) < 50) {
			t.Fatalf("%d elements from %d on, want %d", n, x, want)
		}
		next := version{want: slices.Clone(v.want)}
		switch k := r.IntN(20); {
		case k < 13 && !found:
			next.want, next.set = slices.Insert(next.want, i, x), v.set.With(x)
		case k < 13:
			next.set = v.set.With(x)
		case k < 18:
			if found {
				next.want = slices.Delete(next.want, i, i+1)
			}
			next.set = v.set.Without(x)
		case k < 19:
			last := x + number(r.IntN(1<<r.IntN(9)))
			place := func(y number) int { return int(y - min(max(y, x), last)) }
			next.want, next.set = slices.DeleteFunc(next.want, func(y number) bool { return place(y) == 0 }), v.set.WithoutRun(place)
			checkBalance(t, next.set)
		default:
			next.set = Build(next.want)
		}
		if len(versions) < 50 {
			versions = append(versions, next)
		} else {
			versions[r.IntN(len(versions))] = next
		}

		v = versions[r.IntN(len(versions))]
		checkBalance(t, v.set)
		var got []number
		v.set.Each(func(n number) bool { got = append(got, n); return true })
		if !slices.Equal(got, v.want) {
			t.Fatalf("%v, want %v", got, v.want)
		}
	}
}
