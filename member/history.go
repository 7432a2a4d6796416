package member

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/rules/accident"
	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/state"
)

// identity distinguishes this run from others. The zero value is ready for use.
type identity struct {
	foreigner atomic.Pointer[accident.Foreigner] // the last one that has called; nil: none since watchIdentity looked

	// origin is Restored if the member was opened on restored data that had not been started.
	origin lineage.Origin

	// Set by get.
	announce chan struct{} // capacity 1: announceHold may have work
	once     sync.Once
	token    uint64 // see state.Run; not 0

	// The history IDs that this run proposes: in its Publish, to a cluster that has got none that way, and after
	// --force-new-cluster.
	first, late, renewed lineage.ID
}

func (i *identity) get() *identity {
	i.once.Do(func() {
		i.announce = make(chan struct{}, 1)
		var token [8]byte
		rand.Read(token[:])
		i.token = binary.BigEndian.Uint64(token[:]) | 1
		rand.Read(i.first[:])
		rand.Read(i.late[:])
		rand.Read(i.renewed[:])
	})
	return i
}

// ownRun returns this run as the cluster should record it.
func (m *Member) ownRun() state.Run {
	return state.Run{
		Member: state.MemberID(m.o.ID), Incarnation: m.replica.Incarnation(), Token: m.identity.get().token,
		HoldsFormat: m.holdsFormat(),
	}
}

// Publication returns the request of the command Publish, with which this member announces its start.
func (m *Member) Publication(name string, clientURLs []string) *pb.Member {
	q := &pb.Member{ID: m.o.ID, Name: name, ClientURLs: clientURLs}
	state.DescribeRun(q, m.ownRun(), lineage.Lineage{ID: m.identity.get().first, Origin: m.identity.origin})
	return q
}

// historyTimeout limits the wait of a snapshot for the history ID.
const historyTimeout = 5 * time.Second

// awaitHistory waits for the history ID of a cluster that has just started, unless there is no leader to commit it.
// A cluster that is restored from a snapshot without the ID could not continue the backups of this one.
func (m *Member) awaitHistory() {
	timeout := time.NewTimer(historyTimeout)
	defer timeout.Stop()
	for {
		changed := m.applied.history.next()
		if !m.View().AwaitsHistory() || m.replica.Status().Leader == 0 {
			return
		}
		select {
		case <-changed:
		case <-m.storage.stopping.Done():
			return
		case <-timeout.C:
			return
		}
	}
}

// observeHistory stores a new history ID with the log, and wakes awaitHistory.
func (a *applied) observeHistory(before *state.View) {
	if a.machine.View().Lineage.ID != before.Lineage.ID {
		a.storeHistory()
	}
	if before.AwaitsHistory() {
		a.history.broadcast()
	}
}

// callHistory is a call to any member. Request: empty. Response: the encoded lineage as the member knows it once it
// has applied all committed entries.
const callHistory = "history"

func (m *Member) handleHistory(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
	if err := m.Barrier(ctx); err != nil {
		return nil, err
	}
	return m.View().Lineage.Append(nil), nil
}

// confirmHistory is the leader's task that confirms the history ID once the format permits it, and renews it after
// --force-new-cluster.
func (m *Member) confirmHistory(ctx context.Context, term state.Term) error {
	ticker := time.NewTicker(m.o.Replica.Tick)
	defer ticker.Stop()
	renewed := m.identity.get().renewed
	for {
		var q state.HistoryRequest
		switch view := m.View(); {
		case !view.Supports(state.SetHistory):
		case !view.LineageConfirmed:
			first := m.firstHistory(ctx, view)
			q = state.HistoryRequest{ID: first.ID, Origin: first.Origin}
		case !m.o.ForceNew || view.Lineage.ID == renewed:
			return nil
		case m.renewsHistory(view):
			q = state.HistoryRequest{ID: renewed, Replaces: view.Lineage.ID, Origin: lineage.Restored}
		}
		command := state.Command{Kind: state.SetHistory, Term: term, Encoded: q.Append(nil)}
		if !q.ID.IsZero() && m.propose(ctx, command) == nil {
			m.o.Log.Info("committed the history ID", "history-id", q.ID)
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// renewsHistory reports whether --force-new-cluster has removed the other members, and the new history ID is due.
func (m *Member) renewsHistory(v *state.View) bool {
	return m.o.ForceNew && v.Supports(state.SetHistory) && v.Lineage.ID != m.identity.get().renewed &&
		len(v.Members()) == 1
}

// firstHistory returns the lineage to confirm. Its ID is zero if that cannot be decided yet. If this member ran an
// earlier version at the bootstrap, others may know an ID that it does not.
func (m *Member) firstHistory(ctx context.Context, view *state.View) lineage.Lineage {
	if !view.Lineage.ID.IsZero() || !view.Published() {
		return view.Lineage
	}
	ctx, cancel := context.WithTimeout(ctx, 5*m.electionTimeout())
	defer cancel()
	for _, one := range view.Members() {
		if uint64(one.ID) == m.o.ID {
			continue
		}
		response, err := m.peers.Call(ctx, uint64(one.ID), callHistory, nil)
		if err != nil {
			return lineage.Lineage{}
		}
		if known, err := lineage.Parse(response); err != nil || !known.ID.IsZero() {
			return known
		}
	}
	late := lineage.Lineage{ID: m.identity.get().late, Origin: lineage.Upgraded}
	if view.Lineage.Origin == lineage.Restored {
		late.Origin = lineage.Restored
	}
	return late
}
