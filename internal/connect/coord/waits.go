package coord

import "sync"

// Waits limits one kind of waiting request at a member or proxy, such as long polls.
//
// With a limit alone, one user that leaks requests would lock out all others (G11). So beyond the limit there is a reserve,
// for callers that hold little. It is safe for concurrent use.
type Waits struct {
	// Immutable.
	limit    int
	exceeded *Error

	mu       sync.Mutex
	total    int
	byCaller map[string]int
}

// The reserve, and what a caller may hold to use it, as fractions of the limit.
const reserveDivisor, littleDivisor = 4, 32

// NewWaits returns a limiter that rejects requests with an error.
func NewWaits(limit int, exceeded *Error) *Waits {
	return &Waits{limit: limit, exceeded: exceeded, byCaller: map[string]int{}}
}

// Admit admits a request with the identity of a store. The caller must call done once, when the request no longer waits.
func (w *Waits) Admit(s Store) (done func(), _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	limit := w.limit
	if w.byCaller[s.Caller] < w.limit/littleDivisor {
		limit += w.limit / reserveDivisor
	}
	if w.total >= limit {
		return nil, w.exceeded
	}
	w.total++
	w.byCaller[s.Caller]++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.total--
		if w.byCaller[s.Caller]--; w.byCaller[s.Caller] == 0 {
			delete(w.byCaller, s.Caller)
		}
	}, nil
}
