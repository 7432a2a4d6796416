package health

import (
	"context"
	"sync"
	"time"
)

const (
	// fullTimeout is how long the full facts may take after the brief ones have arrived.
	fullTimeout = time.Second

	// briefOnlyTime is for how long only the brief facts are requested after the full ones were lost. It exceeds the
	// time in which members replace a connection that hangs.
	briefOnlyTime = 10 * time.Second
)

// Asker requests the facts of other members so that the verdict also works on a link that drops large packets. The
// full facts do not pass such a link, and block their connection until it times out. The brief ones fit in one
// packet and suffice for the verdict, so they are requested first. The zero value is ready to use.
type Asker struct {
	mu   sync.Mutex
	lost map[uint64]lostFacts // by member
}

// lostFacts records that a member's brief facts arrived, but its full ones did not.
type lostFacts struct {
	at    time.Time
	brief Facts
}

// Ask returns the full facts of a member, or else the brief ones.
func (a *Asker) Ask(ctx context.Context, id uint64, call Call) (Facts, error) {
	a.mu.Lock()
	lost := a.lost[id]
	a.mu.Unlock()
	briefOnly := time.Since(lost.at) < briefOnlyTime

	brief, err := AskBriefly(ctx, call)
	switch {
	case briefOnly && err == nil:
		return brief, nil
	case briefOnly && ctx.Err() != nil: // the connection is still blocked
		return lost.brief.outdated(), nil
	case ctx.Err() != nil:
		return Facts{}, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fullTimeout)
	defer cancel()
	full, fullErr := Ask(ctx, call)
	if fullErr == nil || err != nil || ctx.Err() == nil {
		return full, fullErr
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.lost == nil {
		a.lost = map[uint64]lostFacts{}
	}
	a.lost[id] = lostFacts{time.Now(), brief}
	return brief, nil
}

// outdated returns facts that do not count as disagreement about the leader, which may have changed since.
func (f Facts) outdated() Facts {
	if f.Progress != nil {
		p := *f.Progress
		p.LeaderFor, f.Progress = 0, &p
	}
	return f
}
