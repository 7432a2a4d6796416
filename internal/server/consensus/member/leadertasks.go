package member

import (
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// leaderTasks returns everything that this member does only while it leads.
func (m *Member) leaderTasks() []leader.Task {
	if m.witness {
		return nil // the tasks need data, which a witness lacks
	}
	upgrade := leader.Upgrade{
		Required: state.ServingFormat,
		View:     m.view, Supported: m.upgrades.supportedFormat, Propose: m.propose, Autopilot: m.autopilot, Log: m.log,
	}
	tokenKeys := leader.TokenKeys{View: m.view, Propose: m.propose, Log: m.log}
	requests := leader.Requests{View: m.view, Propose: m.propose, Log: m.log}
	timeline := leader.Timeline{
		Self: m.self(), View: m.view, Leaderless: m.survey.leaderless, Propose: m.propose, Log: m.log,
		Reachable: func(id state.MemberID) bool { return !m.reachableSince(id).IsZero() },
	}
	space := leader.Space{
		Autopilot: m.autopilot, Quota: m.survey.quota, Disks: m.survey.disks, Swept: m.machine.Swept, Wake: m.disks.alarm.incoming.pending,
		Size: func() int64 { total, _ := m.machine.Size(); return total },
	}
	replacement := leader.Replacement{
		Autopilot: m.autopilot, Self: m.self(),
		Members: m.survey.members, Barrier: m.replica.Barrier, Change: m.changes.changeMember,
	}
	tasks := []leader.Task{
		m.handover.Run, m.assessor.Run, m.expiry.leases.Run, m.expiry.deadlines.Run, m.identity.confirmLineage,
		tokenKeys.Run, requests.Run, timeline.Run, space.Run, replacement.Run,
	}
	tasks = append(tasks, m.checksums.tasks(m.o.CorruptCheck, m.o.CompactHashCheck)...)
	if compaction := m.o.Compaction; compaction.Period > 0 || compaction.Revisions > 0 {
		compaction.View, compaction.Propose, compaction.Log = m.view, m.propose, m.log
		tasks = append(tasks, compaction.Run)
	}
	tasks = append(tasks, m.tasks...)
	for i, task := range tasks {
		tasks[i] = m.upgrades.afterRaise(task)
	}
	return append(tasks, upgrade.Run)
}

// AddLeaderTask adds a task that this member does while it leads. It must be called before Run.
func (m *Member) AddLeaderTask(t leader.Task) { m.tasks = append(m.tasks, t) }
