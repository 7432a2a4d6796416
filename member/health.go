package member

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

// assessmentInterval is how often a leader assesses the members for its metrics and its autopilot.
const assessmentInterval = 2 * time.Second

// healthState is a member's input to package health, and the result while it leads.
type healthState struct {
	stalled atomic.Bool                    // at the last sample; spares requests the lock
	cluster atomic.Pointer[health.Cluster] // nil unless this member leads
	asker   health.Asker

	mu struct {
		sync.Mutex
		tracker health.Tracker
	}
}

func (m *Member) openHealth() {
	m.AddLeaderTask(m.assessCluster)
	m.o.Metrics.GaugeFunc("kvorum_server_stalled",
		"1 if writes or committed entries have made no progress on this member for five seconds.",
		func() float64 { return metric.OneIf(m.stall() != "") })
	m.o.Metrics.GaugesFunc("kvorum_cluster_member_working",
		"1 if a member responds, its log advances, and it agrees with the leader. Only the leader reports it.",
		func(yield func(float64, ...string)) {
			if c := m.health.cluster.Load(); c != nil {
				for _, one := range c.Members {
					yield(metric.OneIf(one.Works()), one.ID.String(), cmp.Or(one.Name, one.ID.String()))
				}
			}
		}, "member_id", "member")
	m.o.Metrics.GaugesFunc("kvorum_cluster_failure_tolerance",
		"How many more voters may fail; negative if too few work. Only the leader reports it.",
		func(yield func(float64, ...string)) {
			if c := m.health.cluster.Load(); c != nil {
				yield(float64(c.Tolerance))
			}
		})
}

// trackProgress samples the progress of this member until ctx ends.
func (m *Member) trackProgress(ctx context.Context) {
	tick := time.NewTicker(health.SampleInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s := m.sample()
		m.health.mu.Lock()
		m.health.mu.tracker.Observe(s)
		stall := m.health.mu.tracker.Progress(s).Stall
		m.health.mu.Unlock()
		m.health.stalled.Store(stall != "")
	}
}

func (m *Member) sample() health.Sample {
	status := m.replica.Status()
	s := health.Sample{
		Leader: status.Leader, Leads: status.Role == replica.Leader,
		Waiting: m.replica.Pending() > 0, Failed: m.replica.Failed(), Completed: m.applied.ownEntries.Load(),
		Last: m.replica.LastIndex(), Committed: status.Commit, Applied: status.Applied,
	}
	digest := fnv.New64a()
	for _, one := range m.View().Members() {
		fmt.Fprintln(digest, uint64(one.ID), one.Learner)
	}
	s.Members = fmt.Sprintf("%x", digest.Sum64())
	for _, p := range status.Progress {
		f := health.Follower{ID: p.ID, Match: p.Match, Snapshot: p.State == "StateSnapshot"}
		s.Followers = append(s.Followers, f)
	}
	return s
}

func (m *Member) progress() *health.Progress {
	s := m.sample()
	m.health.mu.Lock()
	defer m.health.mu.Unlock()
	return m.health.mu.tracker.Progress(s)
}

// stall returns the work that makes no progress on this member, if any. Every request calls it.
func (m *Member) stall() health.Stall {
	if !m.health.stalled.Load() {
		return ""
	}
	return m.progress().Stall
}

// assessCluster is the leader's task that finds out which members work, and logs changes.
func (m *Member) assessCluster(ctx context.Context, _ state.Term) error {
	defer m.health.cluster.Store(nil)
	tick := time.NewTicker(assessmentInterval)
	defer tick.Stop()
	problems := map[health.ID]health.Problem{}
	for {
		c := &health.Cluster{Member: health.ID(m.o.ID), Leader: health.ID(m.o.ID)}
		if c.SetMembers(m.records(ctx)); ctx.Err() != nil {
			return ctx.Err()
		}
		m.health.cluster.Store(c)
		for _, one := range c.Members {
			// A member passes through the other two at each start.
			serious := one.Problem != "" && one.Problem != health.Leaderless && one.Problem != health.CatchingUp
			if serious && problems[one.ID] != one.Problem {
				m.o.Log.Warn(`a member responds but does not work; run "kvorum doctor"`,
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
func (m *Member) records(ctx context.Context) []health.Record {
	members := m.View().Members()
	records := make([]health.Record, len(members))
	var calls sync.WaitGroup
	for i, one := range members {
		r := &records[i]
		*r = health.Record{ID: uint64(one.ID), Name: one.Name, Learner: one.Learner, Witness: one.Witness}
		r.Replica = one.Replica
		if r.Answers = r.ID == m.o.ID || m.connected(r.ID); r.Answers {
			calls.Go(func() {
				f, err := m.askBriefly(ctx, one.ID)
				if r.Rejects = health.Rejected(err); err == nil {
					r.Facts = &f
				}
			})
		}
	}
	calls.Wait()
	return records
}

// works reports whether this leader's last assessment has found no problem with a member. A member that was not
// connected then has none: callers check the connection themselves, which is more recent.
func (m *Member) works(id state.MemberID) bool {
	c := m.health.cluster.Load()
	return c == nil || !slices.ContainsFunc(c.Members, func(one health.Member) bool {
		return one.ID == health.ID(id) && one.Problem != ""
	})
}
