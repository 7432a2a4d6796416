package failover

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/status"
)

// A proxy checks its endpoints all the time, because it has to report its own health, and uses addresses from the member
// list. This file passes the results to the pool. Commands make no such checks, so all their endpoints count as healthy.

// Member describes an endpoint according to its latest check.
type Member struct {
	*Endpoint
	ID         uint64 // 0 if it is unknown
	Configured bool
	Healthy    bool
	Usable     bool   // it receives calls if no better endpoint does
	Reason     string // why it is not healthy
}

// Members describes all endpoints, in their order.
func (p *Pool) Members() (all []Member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.mu.endpoints {
		all = append(all, Member{
			Endpoint: e, ID: e.memberID, Configured: !e.discovered,
			Healthy: e.isHealthy(), Usable: p.stateLocked(e) != excluded, Reason: e.problem,
		})
	}
	return all
}

// SetAddresses replaces the endpoints, and reports whether they have changed. New ones are not healthy until a check.
func (p *Pool) SetAddresses(configured, discovered []string) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	former := p.mu.endpoints
	p.mu.endpoints = nil
	for i, address := range slices.Concat(configured, discovered) {
		if find(p.mu.endpoints, address) != nil {
			continue
		}
		e := find(former, address)
		if e == nil {
			e = newEndpoint(address)
			e.problem = "not checked yet"
		}
		e.discovered = i >= len(configured)
		p.mu.endpoints = append(p.mu.endpoints, e)
	}
	for _, e := range former {
		if !slices.Contains(p.mu.endpoints, e) {
			e.abandonLocked(needsHealth)
		}
	}
	return !slices.Equal(former, p.mu.endpoints)
}

func find(endpoints []*Endpoint, address string) *Endpoint {
	if i := slices.IndexFunc(endpoints, func(e *Endpoint) bool { return e.Address == address }); i >= 0 {
		return endpoints[i]
	}
	return nil
}

// A Verdict is the result of a check.
type Verdict struct {
	Problem  string // empty if the endpoint is healthy
	Foreign  bool   // the problem is that it belongs to another cluster
	MemberID uint64 // 0 if it is unknown
}

// Record records the result of a check, and reports whether the endpoint has become healthy, unhealthy or foreign.
func (p *Pool) Record(e *Endpoint, v Verdict) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wasHealthy, wasForeign := e.isHealthy(), e.foreign
	e.problem, e.foreign, e.memberID = v.Problem, v.Foreign, cmp.Or(v.MemberID, e.memberID)
	if e.isHealthy() == wasHealthy && e.foreign == wasForeign {
		return false
	}
	if wasHealthy {
		e.abandonLocked(needsHealth)
	}
	p.mu.checked.Broadcast()
	return true
}

// Suspect has an endpoint probed even if no call is pending there, since a new connection may reach a working member.
func (p *Pool) Suspect(e *Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspectLocked(e)
}

type needsHealthKey struct{}

func needsHealth(c *call) bool { return c.needsHealth }

// AwaitHealthy waits until an endpoint is healthy. A watch or keep-alive stream with the returned context goes to a
// healthy endpoint, and ends with ErrAbandoned when that fails a check, even if no other one works.
func (p *Pool) AwaitHealthy(ctx context.Context) (context.Context, error) {
	for {
		p.mu.Lock()
		checked, found := p.mu.checked.Next(), slices.ContainsFunc(p.mu.endpoints, (*Endpoint).isHealthy)
		p.mu.Unlock()
		if found {
			return context.WithValue(ctx, needsHealthKey{}, true), nil
		}
		select {
		case <-checked:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}
