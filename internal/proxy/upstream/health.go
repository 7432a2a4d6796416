package upstream

import (
	"errors"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
)

// logHealth logs when members become available. While none is, it logs each new cause with its remedy.
func (u *Upstream) logHealth() {
	members := u.Members()
	var names []string
	for _, m := range members {
		if m.Healthy {
			names = append(names, m.Address)
		}
	}
	if len(names) > 0 {
		if u.outage.End() || !u.hasConnected {
			u.options.Logger.Info("connected to members", "endpoints", names)
		}
		u.hasConnected = true
		return
	}
	causes := []string{noEndpoints}
	if len(members) > 0 {
		causes = nil
	}
	for _, m := range members {
		causes = append(causes, m.Reason)
	}
	var remedies []string
	for _, cause := range causes {
		if remedy := failover.OutageRemedy(cause); u.outage.Add(errors.New(cause)) && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	if len(remedies) > 0 {
		u.options.Logger.Warn("no member is available; calls wait for one and then fail",
			"reason", reasons(members), "remedy", strings.Join(remedies, " "))
	}
}

const noEndpoints = "there are no endpoints"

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
		return noEndpoints
	}
	var all []string
	for _, m := range members {
		all = append(all, m.Address+": "+m.Reason)
	}
	return strings.Join(all, "; ")
}
