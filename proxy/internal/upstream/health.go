package upstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/rules/pace"
)

// probe has the pool check all members, and reports whether any condition has changed.
func (u *Upstream) probe(ctx context.Context) (changed bool) {
	replaced := false
	changed = u.pool.Check(ctx, failover.CheckOptions{
		BeginRead: u.BeginRead,
		Ready:     u.http.ready,
		Replaced: func(former uint64) {
			replaced = true
			u.options.Logger.Warn("the endpoints belong to another cluster now", "former", fmt.Sprintf("%x", former))
		},
	})
	if ctx.Err() == nil && !replaced {
		u.logHealth()
	}
	return changed
}

// logHealth logs when members become available, and when none is left.
func (u *Upstream) logHealth() {
	members := u.Members()
	var names []string
	for _, m := range members {
		if m.Healthy {
			names = append(names, m.Address)
		}
	}
	serving := len(names) > 0
	if u.logged != nil && serving == *u.logged {
		return
	}
	u.logged = &serving
	if serving {
		u.options.Logger.Info("connected to members", "endpoints", names)
		return
	}
	u.options.Logger.Warn("no member is available; calls wait for one and then fail", "reason", reasons(members))
}

// Clients returns the number of clients that the members have.
func (u *Upstream) Clients() pace.Clients { return u.pool.Budget().Clients() }

// Health returns nil if a member can serve calls, or the reasons why none can.
func (u *Upstream) Health() error {
	members := u.Members()
	if slices.ContainsFunc(members, func(m failover.Member) bool { return m.Healthy }) {
		return nil
	}
	return errors.New(reasons(members))
}

// reasons returns why each member is not healthy.
func reasons(members []failover.Member) string {
	if len(members) == 0 {
		return "there are no endpoints"
	}
	var all []string
	for _, m := range members {
		all = append(all, m.Address+": "+m.Reason)
	}
	return strings.Join(all, "; ")
}
