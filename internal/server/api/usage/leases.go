package usage

import (
	"slices"
	"sync"
)

// grantsMax is how many lease IDs all accounts together remember: 8 MiB.
const grantsMax = 1 << 20

// grants are the leases that a client without a user was granted by this member. The state records only users as
// the owners of leases.
type grants struct {
	sync.Mutex
	ids    []int64 // including leases that have ended since the last pruning
	pruned int     // length of ids after the last pruning
}

// Granted records a lease of a client without a user.
func (l *Ledger) Granted(a *Account, id int64) {
	a.grants.Lock()
	defer a.grants.Unlock()
	if l.grants.Load() < grantsMax {
		a.grants.ids = append(a.grants.ids, id)
		l.grants.Add(1)
	}
}

// leases forgets the leases of an account that have ended, and returns the number of the others. Unless exact is
// true, it does so only if their number has doubled.
func (l *Ledger) leases(a *Account, exists func(id int64) bool, exact bool) int {
	g := &a.grants
	g.Lock()
	defer g.Unlock()
	if before := len(g.ids); exact || before > 2*g.pruned {
		g.ids = slices.DeleteFunc(g.ids, func(id int64) bool { return !exists(id) })
		slices.Sort(g.ids)
		if g.ids = slices.Compact(g.ids); len(g.ids) < cap(g.ids)/4 { // a client may choose the same ID again
			g.ids = slices.Clone(g.ids)
		}
		g.pruned = len(g.ids)
		l.grants.Add(int64(g.pruned - before))
	}
	return len(g.ids)
}
