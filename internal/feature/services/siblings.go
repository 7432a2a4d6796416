package services

import (
	"crypto/sha256"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
)

// registrants are the processes that register an instance over HTTP. Siblings share their address, so a client cannot avoid one of them.
// Their instance is therefore failing while any of them is, and the last of them withdraws it.
type registrants struct {
	groups *siblings.Groups[registrant, sentHeartbeat]
}

// registrant is the last heartbeat of a process. It is zero if the server has seen none.
type registrant struct {
	addr, failing string
	ttl           time.Duration
}

// sentHeartbeat is the last heartbeat that was sent for a group.
type sentHeartbeat struct {
	digest [sha256.Size]byte // of the record
	result any
	by     string // the ID of the process
	at     time.Time
}

func newRegistrants() registrants {
	return registrants{siblings.NewGroups[registrant, sentHeartbeat](siblings.Options[registrant]{
		// The libraries send three heartbeats in each TTL.
		GapMax: func(s siblings.Sibling[registrant]) time.Duration { return s.State.ttl / 2 },
		Return: DefaultTTL * 2 / 5,
	})}
}

// heartbeat records the sender of a heartbeat, and calls send with the registration of its group.
func (rs registrants) heartbeat(r *route.Request, reg *Registration, send func(*Registration) (any, error)) (result any, err error) {
	p, err := siblings.ProcessOf(r)
	if err != nil {
		return nil, err
	} else if p.ID == "" {
		return send(reg)
	}
	if err := reg.Check(); err != nil { // an invalid reason would fail the heartbeats of the siblings too
		return nil, err
	}
	v := rs.groups.Enter(p, reg.Service+"/"+reg.ID, func(last *registrant) { *last = registrant{reg.Addr, reg.Failing, reg.TTL} })
	defer func() { v.End(r.Context(), err) }()
	if token, shared := v.Token(p.ID); shared {
		siblings.SetToken(r, token)
	}
	err = v.WithSiblings(r.Context(), func(g *siblings.Group[registrant, sentHeartbeat]) (err error) {
		if g.HasLeft { // a withdrawal has overtaken the heartbeat
			result = Result{}
			return nil
		}
		combined, sent := *reg, g.Written
		for _, s := range g.Live {
			if s.State.addr == reg.Addr {
				combined.Failing = max(combined.Failing, s.State.failing) // all heartbeats must choose the same reason
			}
		}
		// The heartbeats of a group run one at a time, so their cost must not grow with the number of processes.
		digest := sha256.Sum256(encode(combined.record()))
		if sent.by != p.ID && time.Since(sent.at) < reg.TTL/10 && sent.digest == digest {
			result = sent.result
			return nil
		}
		began := time.Now()
		*sent = sentHeartbeat{}
		if result, err = send(&combined); err == nil {
			*sent = sentHeartbeat{digest, result, p.ID, began}
		}
		return err
	})
	return result, err
}

// withdraw calls deregister, unless a live sibling of the sender still serves the instance's address.
func (rs registrants) withdraw(r *route.Request, reg *Registration, deregister func() error) error {
	p, err := siblings.ProcessOf(r)
	if err != nil {
		return err
	}
	ctx := r.Context()
	var own registrant
	v := rs.groups.Enter(p, reg.Service+"/"+reg.ID, func(last *registrant) { own = *last })
	defer v.End(ctx, nil)
	v.Leave()
	serves := func(s siblings.Sibling[registrant]) bool { return own == registrant{} || s.State.addr == own.addr }
	v.AwaitRestored(ctx, serves)
	return v.WithSiblings(ctx, func(g *siblings.Group[registrant, sentHeartbeat]) error {
		if slices.ContainsFunc(g.Live, serves) {
			return nil
		}
		*g.Written = sentHeartbeat{}
		return deregister()
	})
}
