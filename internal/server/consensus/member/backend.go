package member

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// The methods in this file are the API of a member. They delegate to its parts.

var _ memberinfo.Scrubber = (*Member)(nil)

// Propose returns the outcome of a command once it is committed and applied here.
func (m *Member) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	notes, err := m.traceNotes(ctx)
	if err != nil {
		return state.Outcome{}, err
	}
	return m.replica.Propose(ctx, command, notes...)
}

// traceNotes returns the command that carries the span of a sampled call to the other members, or none.
func (m *Member) traceNotes(ctx context.Context) ([][]byte, error) {
	if m.o.Tracer == nil {
		return nil, nil
	}
	span := tracing.EncodeSpan(ctx)
	if span == nil {
		return nil, nil
	}
	note, err := state.Command{Kind: state.Trace, Encoded: span}.Append(nil)
	return [][]byte{note}, err
}

// ProposeAll proposes the commands of a batch. It does not block.
func (m *Member) ProposeAll(b *memberinfo.Batch) { m.replica.ProposeAll(b, b.Messages()) }

// SetWaiting changes how many commands may wait for the cluster, and their size.
func (m *Member) SetWaiting(commands int, bytes int64) { m.replica.SetWaiting(commands, bytes) }

// Barrier returns when everything that was committed before the call is applied here.
func (m *Member) Barrier(ctx context.Context) error { return m.replica.Barrier(ctx) }

// BarrierAll is Barrier for the reads of a batch. It does not block.
func (m *Member) BarrierAll(b *memberinfo.Batch) { m.replica.BarrierAll(b, b.Len()) }

// View returns the current state.
func (m *Member) View() *state.View { return m.machine.View() }

// Hub returns the source of watch events.
func (m *Member) Hub() *watch.Hub { return m.hub }

// Status returns what this member knows of the cluster. It does not block.
func (m *Member) Status() memberinfo.Status {
	s := m.replica.Status()
	removed := m.membership.removed.Load() // read second: it is set before the replica stops and reports no leader
	status := memberinfo.Status{
		Cluster:   state.ClusterID(m.o.Cluster),
		Member:    state.MemberID(s.ID),
		Leader:    state.MemberID(s.Leader),
		CutOff:    s.CutOff() || removed,
		Removed:   removed,
		Learner:   slices.Contains(s.Learners, s.ID),
		Replica:   m.freshness.isReadReplica(),
		Stale:     m.freshness.stale(),
		Term:      state.Term(s.Term),
		Committed: state.Index(s.Commit),
		Applied:   state.Index(s.Applied),
		Stall:     m.progress.stall(),
		Stuck:     m.progress.watchdog.stuck.Load(),

		Interruptions: s.Interruptions(),
		LeaderLost:    s.LeaderLost,
		LeaderFound:   s.LeaderFound(),
	}
	if s.Recovery != replica.Recovered {
		status.Recovery, status.Isolated = s.RecoveryChanged(), s.Recovery == replica.Isolated
	} else {
		status.Recovery, status.Isolated = m.upgrades.pendingRaise()
	}
	return status
}

// ExpiredNodes returns how many v2 keys have expired since the start.
func (m *Member) ExpiredNodes() uint64 { return m.applied.expiredNodes.Load() }

// Snapshot returns a snapshot for a backup. Just after a bootstrap or restore, it waits for the history ID.
func (m *Member) Snapshot() (*state.Snapshot, error) {
	m.identity.awaitLineage()
	return m.machine.Snapshot()
}

// Size returns the size of the stored data in bytes, and how much of it is in use.
func (m *Member) Size() (total, used int64) { return m.machine.Size() }

// WritableBytes returns how much data clients may add before the disk of this member is exhausted. It does not block.
func (m *Member) WritableBytes() int64 { return m.disks.writableBytes() }

// Defragment rewrites the table, so that its files shrink.
func (m *Member) Defragment(ctx context.Context) error { return m.maintenance.defragment(ctx) }

// ReclaimDisk defragments the table if that frees at least threshold bytes.
func (m *Member) ReclaimDisk(ctx context.Context, threshold int64) error {
	return m.maintenance.reclaim(ctx, threshold)
}

// WaitSwept returns when everything that was superseded before a compaction at rev is removed.
func (m *Member) WaitSwept(ctx context.Context, rev state.Revision) error {
	return m.maintenance.waitSwept(ctx, rev)
}

// StartScrub starts a scrub on every member, or on none if one is not ready.
func (m *Member) StartScrub(ctx context.Context) ([]memberinfo.Scrub, error) {
	return m.scrubber.startAll(ctx)
}

// Scrubs returns the state of the last scrub on every member.
func (m *Member) Scrubs(ctx context.Context) []memberinfo.Scrub {
	return m.scrubber.callAll(ctx, scrubStatus)
}

// CompareWithPeers returns an error if the data of this member differs from that of the other members. It skips
// members that do not respond or are known to be corrupt.
func (m *Member) CompareWithPeers(ctx context.Context) error {
	return m.checksums.compareWithPeers(ctx)
}

// RareChanges returns the last changes that are probably made by people, the newest first.
func (m *Member) RareChanges() []memberinfo.RareChange {
	changes, err := m.rare.list(m.view)
	if err != nil {
		m.log.Debug("could not read the last changes of keys", "error", err)
	}
	return changes
}

// ObserveUsers calls f with the current view, and then from the apply loop whenever users, roles or administrative
// records have changed. f must not block. ObserveUsers must be called before Run.
func (m *Member) ObserveUsers(f func(*state.View)) {
	m.applied.usersChanged = f
	f(m.View())
}

// AwaitReplica returns once a read replica has caught up for the first time, or ctx ends.
func (m *Member) AwaitReplica(ctx context.Context) { m.freshness.awaitFirst(ctx) }

// Renew renews leases and returns their TTL in seconds, or 0 for those that do
// not exist. It fails after an election timeout if this member is cut off from a quorum, so
// that the client has time to renew them through another member; but see memberinfo.WithPatience.
func (m *Member) Renew(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	return m.expiry.renewals.call(ctx, ids)
}

// Remaining returns the remaining TTL of leases in seconds, or -1 for those that do not exist.
func (m *Member) Remaining(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	return m.expiry.remainders.call(ctx, ids)
}

// SortByEnd sorts leases by the time at which they expire, if this member leads.
func (m *Member) SortByEnd(ids []state.LeaseID) { m.expiry.leases.SortByEnd(ids) }

// Configure is Propose for a command that changes the membership.
func (m *Member) Configure(ctx context.Context, command []byte, change memberinfo.Change) (state.Outcome, error) {
	return m.changes.configure(ctx, command, change)
}

// CaughtUp returns an error unless a learner has enough of the leader's log to be promoted.
func (m *Member) CaughtUp(ctx context.Context, learner state.MemberID) error {
	return m.changes.checkPromotion(ctx, learner)
}

// MoveLeader transfers leadership at an operator's request. For an hour afterwards, priorities and slow disks cause no
// further transfer.
func (m *Member) MoveLeader(ctx context.Context, to state.MemberID) error {
	return m.handover.Move(ctx, to)
}

// TransferLeadership transfers leadership to the best successor. It does nothing if this
// member does not lead, or if no other voter is suitable.
func (m *Member) TransferLeadership(ctx context.Context) error { return m.handover.Leave(ctx) }

// SetAutopilot changes the settings of the autopilot.
func (m *Member) SetAutopilot(s leader.AutopilotSettings) { m.autopilot.Set(s) }

// AutopilotPlans returns what the autopilot is going to do if this member leads.
func (m *Member) AutopilotPlans() (plans []memberinfo.Plan) {
	for _, p := range m.autopilot.Plans() {
		plans = append(plans, memberinfo.Plan{Action: string(p.Action), Member: p.Member, Text: p.Text})
	}
	return plans
}

// SetHoldFormat changes whether the cluster keeps the format of its state, so that members can go
// back to an earlier version.
func (m *Member) SetHoldFormat(hold bool) { m.hold.set(hold) }

// Publication returns the request of the command Publish, with which this member announces its start.
func (m *Member) Publication(name string, clientURLs []string) *pb.Member {
	return m.identity.publication(name, clientURLs)
}

// Confirm is the Barrier of a health probe. It does not wait for a long apply, but fails on a hung or lagging member.
func (m *Member) Confirm(ctx context.Context) error { return m.progress.confirm(ctx) }

// Describe sets a function that adds the server's information, such as host resources, to the result of Facts. It must
// be called before Run.
func (m *Member) Describe(add func(*health.Facts)) { m.facts.describe = add }

// BriefFacts returns this member's health facts, without those added by Describe. It does not block.
func (m *Member) BriefFacts() health.Facts { return m.facts.brief() }

// Facts returns this member's health facts, including those added by Describe.
func (m *Member) Facts() health.Facts { return m.facts.full() }

// FactsOf asks another member for its facts.
func (m *Member) FactsOf(ctx context.Context, id state.MemberID) (health.Facts, error) {
	return m.facts.ask(ctx, id)
}

// Traffic returns the number of replication messages, and the condition of the connection to each member.
func (m *Member) Traffic() memberinfo.Traffic { return m.transport.traffic() }

// ReachableSince returns when the connection to a member was opened, or the zero time if there is none.
func (m *Member) ReachableSince(id state.MemberID) time.Time { return m.reachableSince(id) }

// ReachedAt returns at which of the addresses other members reach this one. If there are no others, this
// member tries them itself.
func (m *Member) ReachedAt(ctx context.Context, addresses []string) []string {
	return reachability{&m.node}.reachedAt(ctx, addresses)
}

// CallLeader calls a method of the leader. If that is this member, it calls local.
func (m *Member) CallLeader(ctx context.Context, method string, body []byte, local func(context.Context, []byte) ([]byte, error)) ([]byte, error) {
	return m.callLeader(ctx, method, body, local)
}

// Call calls a method of another member.
func (m *Member) Call(ctx context.Context, to state.MemberID, method string, body []byte) ([]byte, error) {
	return m.call(ctx, to, method, body)
}

// Handle registers a method that other members can call. It must be called before Run.
func (m *Member) Handle(method string, h func(context.Context, []byte) ([]byte, error)) {
	m.handle(method, h)
}
