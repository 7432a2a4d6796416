package services

import (
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
)

// registrants are the processes that register an instance over HTTP. The last of several siblings withdraws it.
type registrants struct {
	groups siblings.Groups[registrant, struct{}]
}

// registrant is the last heartbeat of a process. It is zero if the server has seen none.
type registrant struct {
	addr string
	ttl  time.Duration
}

// siblingsReturn is the time within which each process of the libraries sends a heartbeat, which restores a lost group.
const siblingsReturn = DefaultTTL * 2 / 5

// heartbeat records the sender of a heartbeat, and calls send. It first waits for a withdrawal in progress, which could otherwise undo
// the heartbeat.
func (rs *registrants) heartbeat(r *route.Request, reg *Registration, send func() (any, error)) (_ any, err error) {
	p, err := siblings.ProcessOf(r)
	if err != nil {
		return nil, err
	} else if p.ID == "" {
		return send()
	}
	v := rs.groups.Enter(p, reg.Service+"/"+reg.ID, func(last *registrant) { *last = registrant{reg.Addr, reg.TTL} })
	defer func() { v.End(r.Context(), err) }()
	if token, shared := v.Token(p.ID); shared {
		siblings.SetToken(r, token)
	}
	if err := v.Write(r.Context(), func(*struct{}) error { return nil }); err != nil {
		return nil, err
	}
	return send()
}

// withdraw calls deregister, unless a sibling of the sender still serves the instance's address. A sibling that has sent no
// heartbeat for half of its TTL has probably crashed.
func (rs *registrants) withdraw(r *route.Request, reg *Registration, deregister func() error) error {
	p, err := siblings.ProcessOf(r)
	if err != nil {
		return err
	}
	ctx := r.Context()
	var own registrant
	v := rs.groups.Enter(p, reg.Service+"/"+reg.ID, func(last *registrant) { own = *last })
	defer v.End(ctx, nil)
	v.Leave()
	isServed := func() bool {
		return slices.ContainsFunc(v.Others(), func(s siblings.Sibling[registrant]) bool {
			return s.Silence() < s.State.ttl/2 && (own == registrant{} || s.State.addr == own.addr)
		})
	}
	if !isServed() {
		v.AwaitRestored(ctx, siblingsReturn)
	}
	return v.Write(ctx, func(*struct{}) error {
		if isServed() {
			return nil
		}
		return deregister()
	})
}
