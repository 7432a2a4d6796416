package permission

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestCoveredBy compares the response with one for each key of a small key space.
func TestCoveredBy(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	var keys []string
	for c := 'a'; c < 'i'; c++ {
		keys = append(keys, string(c), string(c)+"\x00")
	}
	random := func() Range {
		from := r.IntN(len(keys) - 1)
		to := from + 1 + r.IntN(len(keys)-from)
		if to == len(keys) {
			return Range{From: keys[from]}
		}
		return Range{keys[from], keys[to]}
	}
	includes := func(of Range, key string) bool { return key >= of.From && (of.To == "" || key < of.To) }
	for range 20_000 {
		var permitted []Permission
		for i := range r.IntN(6) {
			permitted = append(permitted, Permission{fmt.Sprint("role", i), random()})
		}
		asked := random()
		missing := slices.IndexFunc(keys, func(key string) bool {
			return includes(asked, key) && !slices.ContainsFunc(permitted, func(p Permission) bool { return includes(p.Keys, key) })
		})
		roles, gap := asked.CoveredBy(permitted)
		if (gap == nil) != (missing < 0) || gap != nil && gap.From != keys[missing] {
			t.Fatalf("seed %d: %v by %v: roles %q, gap %v", seed, asked, permitted, roles, gap)
		}
		// Without the other roles, the response is the same.
		named := slices.DeleteFunc(permitted, func(p Permission) bool { return !slices.Contains(roles, p.Role) })
		if _, gapAgain := asked.CoveredBy(named); gap == nil && gapAgain != nil {
			t.Fatalf("seed %d: %v by %v: the roles %q are not enough", seed, asked, permitted, roles)
		}
	}
}
