package route

import (
	"cmp"
	"sync"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Waits limits the waiting requests of a member or proxy, such as long polls. It works when zero, and is safe for
// concurrent use.
//
// Each kind of request has a limit, which other kinds cannot use up. With limits alone, one user that leaks requests would lock
// out all others (G11). So beyond them there is one reserve, for users that hold few requests of all kinds together.
type Waits struct {
	// Immutable. If not zero, they are the size of the reserve, and the number of requests below which a user may use it.
	Reserve, Little int

	mu       sync.Mutex
	limits   int // the sum for all kinds
	reserved int // the number of requests in the reserve
	byUser   map[string]int
}

// The defaults of Reserve and Little, as fractions of the sum of the limits.
const reserveDivisor, littleDivisor = 4, 32

// A WaitKind admits one kind of waiting request.
type WaitKind struct {
	// Immutable.
	waits    *Waits
	limit    int
	exceeded *kvstore.Error

	held int // without those in the reserve; protected by waits.mu
}

// WaitKind adds a kind of waiting request to the host. It rejects the requests beyond its limit with an error.
func (h Host) WaitKind(limit int, exceeded *kvstore.Error) *WaitKind {
	w := h.Waits
	if w == nil {
		w = new(Waits)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limits += limit
	if w.byUser == nil {
		w.byUser = map[string]int{}
	}
	return &WaitKind{waits: w, limit: limit, exceeded: exceeded}
}

// Admit admits a request with the identity of a store. The caller must call done once, when the request no longer waits.
func (k *WaitKind) Admit(s kvstore.Store) (done func(), _ error) {
	w := k.waits
	w.mu.Lock()
	defer w.mu.Unlock()
	count := &k.held
	if k.held >= k.limit {
		if w.byUser[s.User] >= cmp.Or(w.Little, w.limits/littleDivisor) || w.reserved >= cmp.Or(w.Reserve, w.limits/reserveDivisor) {
			return nil, k.exceeded
		}
		count = &w.reserved
	}
	*count++
	w.byUser[s.User]++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		*count--
		if w.byUser[s.User]--; w.byUser[s.User] == 0 {
			delete(w.byUser, s.User)
		}
	}, nil
}
