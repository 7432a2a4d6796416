package health

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// refusalWindow is how long a member remembers that it has refused a renewal.
	refusalWindow = 2 * time.Minute

	// refusalSecondsMin is the number of distinct seconds of that window in which renewals must have been refused for a
	// finding. An election or an expired token causes a single burst, however many clients it affects.
	refusalSecondsMin = 5

	// catalogAgeMax is the age from which a stale catalog of services is a finding. An election takes less.
	catalogAgeMax = 10 * time.Second
)

// RefusalCause is why a member has refused to renew a lease.
type RefusalCause string

// The causes of refusals.
const (
	RefusedLogin       RefusalCause = "login"
	RefusedPermission  RefusalCause = "permission"
	RefusedLimit       RefusalCause = "limit"
	RefusedUnavailable RefusalCause = "unavailable"
)

var refusalRemedies = map[RefusalCause]string{
	RefusedLogin: "The last one had an invalid token or password. " +
		"Look for authentication errors in the logs of the clients, and correct their credentials.",
	RefusedPermission: "The user of the last one is suspended, or may not write the keys of its lease. " +
		"The log of the client names the permission.",
	RefusedLimit: "The last one exceeded a limit or a quota. Raise the quota, or reduce the load of the busiest client.",
	RefusedUnavailable: "The last one did not reach the leader in time. " +
		"Check the load of the members and the network between them.",
}

// Refusals describes the renewals of leases that a member has refused within refusalWindow: keep-alives, heartbeats of
// instances, and renewals of locks and claims.
type Refusals struct {
	Seconds int          `json:"seconds"` // number of distinct seconds with a refusal
	Cause   RefusalCause `json:"cause"`   // cause of the last refusal
}

// RefusalLog records refused renewals. It is safe for concurrent use, and works when zero.
type RefusalLog struct {
	mu    sync.Mutex
	times []time.Time // at least a second apart, oldest first
	cause RefusalCause
}

// Add records a refusal.
func (l *RefusalLog) Add(now time.Time, cause RefusalCause) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cause = cause
	if n := len(l.times); n == 0 || now.Sub(l.times[n-1]) >= time.Second {
		l.expire(now)
		l.times = append(l.times, now)
	}
}

// Recent returns the refusals within refusalWindow, or the zero value.
func (l *RefusalLog) Recent(now time.Time) Refusals {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire(now)
	if len(l.times) == 0 {
		return Refusals{}
	}
	return Refusals{Seconds: len(l.times), Cause: l.cause}
}

func (l *RefusalLog) expire(now time.Time) {
	l.times = slices.DeleteFunc(l.times, func(at time.Time) bool { return now.Sub(at) > refusalWindow })
}

// aboutServing returns what to do about members that fail their clients, whether or not they work as members.
func aboutServing(c *Cluster) (all []Todo) {
	for _, m := range c.Members {
		if m.facts == nil {
			continue
		}
		if r := m.facts.Refusals; r.Seconds >= refusalSecondsMin {
			all = append(all, Todo{
				ID: "renewals-refused", Level: Hint, Attention: true,
				Title: m.label() + " has repeatedly refused to renew leases",
				Text: fmt.Sprintf("It refused keep-alives or heartbeats in %d of the last %.0f seconds, so locks can be lost "+
					"and instances can leave their services. %s", r.Seconds, refusalWindow.Seconds(), refusalRemedies[r.Cause]),
				Commands: []string{"kvorum top --by user"},
			})
		}
		if age := m.facts.CatalogAge; age >= catalogAgeMax {
			all = append(all, Todo{
				ID: "catalog-stale", Level: Hint, Attention: true,
				Title: fmt.Sprintf("The service catalog of %s is %v old", m.label(), age),
				Text: "Its DNS responses and lists of services omit later changes. Its log says why it cannot follow the " +
					"services. If it is connected to a quorum, restart it.",
				Commands: []string{"kvorum status"},
			})
		}
	}
	return all
}
