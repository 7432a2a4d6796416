package upstream

import (
	"errors"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
)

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

// Budget returns the pace that the members have reported.
func (u *Upstream) Budget() *heartbeat.Budget { return u.pool.Budget() }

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
