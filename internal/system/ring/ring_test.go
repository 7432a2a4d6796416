package ring

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestQueue_BehavesLikeASlice(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var q Queue[int]
	var want []int
	for _, pushPercent := range []int{70, 30, 50, 80, 0} {
		for i := range 2000 {
			if random.IntN(100) < pushPercent {
				q.Push(i)
				want = append(want, i)
			} else if len(want) > 0 {
				if got := q.Pop(); got != want[0] {
					t.Fatalf("Pop returned %d, want %d", got, want[0])
				}
				want = want[1:]
			}
			q.Shrink()
			if got := q.AppendTo(nil); q.Len() != len(want) || !slices.Equal(got, want) {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
	}
	if q.Cap() != CapMin {
		t.Errorf("the empty queue has capacity %d", q.Cap())
	}
}
