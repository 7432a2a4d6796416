package member

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/rules/accident"
	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/peer"
	"github.com/kvorum/kvorum/state"
)

// Accident is why a member cannot take part in its cluster.
type Accident uint8

const (
	// LostData means that the data directory was emptied or rolled back.
	LostData = Accident(accident.LostData)

	// Cloned means that the data directory was copied from a member that is still running.
	Cloned = Accident(accident.Cloned)

	// SecondCluster means that the member has bootstrapped a cluster of its own in place of one that exists.
	SecondCluster = Accident(accident.SecondCluster)

	// Outvoted means that most voters reject the member. That does not show which side has the right data.
	Outvoted = Accident(accident.Outvoted)

	// Dropped means that another member has removed this one, but the voters that this one knows have not confirmed it.
	Dropped = Accident(accident.Dropped)

	// Ahead means that most voters were rolled back and have continued, while this member has kept the later entries.
	Ahead = Accident(accident.Ahead)
)

// AccidentError is returned by Run when the member has stopped because of its data directory.
type AccidentError struct {
	Accident Accident
	Evidence string
	PeerURLs []string // of members that can add this one again
}

func (e *AccidentError) Error() string {
	return map[Accident]string{
		LostData: "the data directory was emptied or rolled back, so this member has forgotten votes and " +
			"acknowledged writes",
		Cloned: "the data directory was copied from a member that is still running",
		SecondCluster: "this member started without data and bootstrapped a second cluster, but its original cluster " +
			"still exists",
		Ahead: "this member is ahead of its cluster: the data of most voters was rolled back, and it has changes " +
			"that they have lost",
		Dropped: "this member was removed from the cluster or dropped by --force-new-cluster",
		Outvoted: "most members of the cluster have different data than this one, because they were bootstrapped or " +
			"restored without it",
	}[e.Accident] + " (" + e.Evidence + ")"
}

// identifyPeers makes the peers compare histories and runs.
func (m *Member) identifyPeers(o *peer.Options) {
	if v := m.View(); v.Index == 1 && v.Format > 1 { // a bootstrap begins with the first format
		m.identity.origin = lineage.Restored
	}
	o.Token = m.identity.get().token
	o.Lineage = func() lineage.Lineage { return m.View().Lineage }
	o.RecordedRun = func(id uint64) peer.Run {
		r := m.View().Run(state.MemberID(id))
		return peer.Run{Incarnation: r.Incarnation, Token: r.Token}
	}
	o.ForeignerCalled = func(f peer.Foreigner) {
		m.identity.foreigner.Store(&accident.Foreigner{URLs: f.URLs, HasLeader: f.HasLeader})
	}
}

// watchIdentity passes changes of the history and of the runs on, and returns an *AccidentError once this member
// must stop.
func (m *Member) watchIdentity(ctx context.Context) error {
	ticker := time.NewTicker(min(m.o.Replica.Tick, 100*time.Millisecond))
	defer ticker.Stop()
	var history lineage.ID
	var runs []state.Run
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		view := m.View()
		if view.Lineage.ID != history || !slices.Equal(view.Runs(), runs) {
			history, runs = view.Lineage.ID, view.Runs()
			m.peers.CheckIdentities()
			notify(m.identity.get().announce)
		}
		status := m.replica.Status()
		e := accident.Evidence{View: view, Own: m.ownRun(), LostLog: status.LostLog, Ahead: status.Ahead,
			Rejections: m.rejections(), Foreigner: m.identity.foreigner.Swap(nil)}
		if v := e.Judge(); v != nil {
			return &AccidentError{Accident(v.Kind), v.Evidence, v.PeerURLs}
		}
	}
}

// rejections returns the members that reject this one, by their IDs.
func (m *Member) rejections() map[uint64]accident.Rejection {
	all := map[uint64]accident.Rejection{}
	for id, r := range m.peers.Rejections() {
		reason := lineage.WrongHistory
		switch r.Reason {
		case peer.Outdated, peer.OutdatedMember:
			reason = lineage.Outdated
		case peer.Duplicate:
			reason = lineage.Duplicate
		}
		all[id] = accident.Rejection{Reason: reason, Text: r.Text, Reversed: r.Reason == peer.OutdatedMember}
	}
	return all
}
