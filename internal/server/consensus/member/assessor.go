package member

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// assessmentInterval is how often a leader assesses the members for its metrics and its autopilot.
const assessmentInterval = 2 * time.Second

// assessor knows which members work, while this member leads.
type assessor struct {
	*node
	facts   *facts
	cluster atomic.Pointer[health.Cluster] // nil unless this member leads
}

func newAssessor(n *node, facts *facts, r *metric.Registry) *assessor {
	a := &assessor{node: n, facts: facts}
	r.GaugesFunc("kvorum_cluster_member_working",
		"1 if a member responds, its log advances, and it agrees with the leader. Only the leader reports it.",
		func(yield func(float64, ...string)) {
			if c := a.cluster.Load(); c != nil {
				for _, one := range c.Members {
					yield(metric.OneIf(one.Works()), one.ID.String(), cmp.Or(one.Name, one.ID.String()))
				}
			}
		}, "member_id", "member")
	r.GaugesFunc("kvorum_cluster_failure_tolerance",
		"How many more voters may fail; negative if too few work. Only the leader reports it.",
		func(yield func(float64, ...string)) {
			if c := a.cluster.Load(); c != nil {
				yield(float64(c.Tolerance))
			}
		})
	return a
}

// Run is the leader's task that finds out which members work, and logs changes.
func (a *assessor) Run(ctx context.Context, _ state.Term) error {
	defer a.cluster.Store(nil)
	tick := time.NewTicker(assessmentInterval)
	defer tick.Stop()
	problems := map[health.ID]health.Problem{}
	for {
		c := &health.Cluster{Member: health.ID(a.id), Leader: health.ID(a.id)}
		c.SetMembers(a.records(ctx))
		if ctx.Err() != nil {
			return ctx.Err()
		}
		a.cluster.Store(c)
		for _, one := range c.Members {
			// Every member is briefly leaderless and catching up when it starts.
			serious := one.Problem != "" && one.Problem != health.Leaderless && one.Problem != health.CatchingUp
			if serious && problems[one.ID] != one.Problem {
				a.log.Warn(`a member responds but does not work; run "kvorum doctor"`,
					"member-id", one.ID.String(), "name", one.Name, "problem", one.Problem)
			}
			problems[one.ID] = one.Problem
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// records asks all members for their brief facts.
func (a *assessor) records(ctx context.Context) []health.Record {
	members := a.view().Members()
	records := make([]health.Record, len(members))
	var calls sync.WaitGroup
	for i, one := range members {
		r := &records[i]
		*r = health.Record{ID: uint64(one.ID), Name: one.Name, Learner: one.Learner, Witness: one.Witness}
		r.Replica = one.Replica
		r.Answers = r.ID == a.id || a.connected(r.ID)
		if r.Answers {
			calls.Go(func() {
				f, err := a.facts.askBriefly(ctx, one.ID)
				r.Rejects = health.Rejected(err)
				if err == nil {
					r.Facts = &f
				}
			})
		}
	}
	calls.Wait()
	return records
}

// works reports whether this leader's last assessment found no problem with a member. It returns true for a member that
// was disconnected: callers check the current connection themselves.
func (a *assessor) works(id state.MemberID) bool {
	c := a.cluster.Load()
	return c == nil || !slices.ContainsFunc(c.Members, func(one health.Member) bool {
		return one.ID == health.ID(id) && one.Problem != ""
	})
}
