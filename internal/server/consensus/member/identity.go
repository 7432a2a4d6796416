package member

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// identity distinguishes this run of the member from other runs, and its cluster from others with the same ID. It
// publishes both, and stops the member if its peers show that its data is not what the cluster expects.
type identity struct {
	// Immutable after Open.
	*node
	hold     *formatHold
	file     lineageFile
	forceNew bool
	stopping <-chan struct{} // closed when the member begins to stop
	token    uint64          // see state.Run; not 0
	origin   lineage.Origin  // Restored if the member was opened on restored data that had not been started

	// The history IDs that this run may propose: first with its Publish command, late if no Publish
	// has given the cluster an ID, and renewed after --force-new-cluster.
	first, late, renewed lineage.ID

	lineageChanged wake.Notifier                      // the history ID may have been committed
	foreigner      atomic.Pointer[failstop.Foreigner] // the latest foreign caller; Run resets it to nil
}

func newIdentity(n *node, hold *formatHold, file lineageFile, forceNew bool, stopping <-chan struct{}) *identity {
	i := &identity{node: n, hold: hold, file: file, forceNew: forceNew, stopping: stopping}
	var token [8]byte
	rand.Read(token[:])
	i.token = binary.BigEndian.Uint64(token[:]) | 1
	rand.Read(i.first[:])
	rand.Read(i.late[:])
	rand.Read(i.renewed[:])
	return i
}

// ownRun returns this run as the cluster should record it.
func (i *identity) ownRun() state.Run {
	return state.Run{
		Member: i.self(), Incarnation: i.replica.Incarnation(), Token: i.token,
		HoldsFormat: i.hold.holds(),
	}
}

// publication returns the request of the command Publish, with which this member announces its start.
func (i *identity) publication(name string, clientURLs []string) *pb.Member {
	q := &pb.Member{ID: i.id, Name: name, ClientURLs: clientURLs}
	state.DescribeRun(q, i.ownRun(), lineage.Lineage{ID: i.first, Origin: i.origin})
	return q
}

// identifyPeers makes the peers compare lineages and runs.
func (i *identity) identifyPeers(o *peer.Options) {
	if v := i.view(); v.Index == 1 && v.Format > 1 { // only restored data has a later format at index 1
		i.origin = lineage.Restored
	}
	o.Token = i.token
	o.Lineage = func() lineage.Lineage { return i.view().Lineage }
	o.RecordedRun = func(id uint64) peer.Run {
		r := i.view().Run(state.MemberID(id))
		return peer.Run{Incarnation: r.Incarnation, Token: r.Token}
	}
	o.ForeignerCalled = func(f peer.Foreigner) {
		i.foreigner.Store(&failstop.Foreigner{URLs: f.URLs, HasLeader: f.HasLeader})
	}
}

// Run rechecks the peers whenever the history ID or the recorded runs change, and returns an
// *AccidentError once this member must stop.
func (i *identity) Run(ctx context.Context) error {
	ticker := time.NewTicker(min(i.tick, 100*time.Millisecond))
	defer ticker.Stop()
	var historyID lineage.ID
	var runs []state.Run
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		view := i.view()
		if view.Lineage.ID != historyID || !slices.Equal(view.Runs(), runs) {
			historyID, runs = view.Lineage.ID, view.Runs()
			i.peers.CheckIdentities()
			wake.Up(i.hold.changed)
		}
		status := i.replica.Status()
		e := failstop.Evidence{View: view, Own: i.ownRun(), LostLog: status.LostLog, Ahead: status.Ahead,
			Rejections: i.rejections(), Foreigner: i.foreigner.Swap(nil)}
		if v := e.Judge(); v != nil {
			return &AccidentError{Accident(v.Kind), v.Evidence, v.PeerURLs}
		}
	}
}

// rejections returns the members that reject this one, by their IDs.
func (i *identity) rejections() map[uint64]failstop.Rejection {
	all := map[uint64]failstop.Rejection{}
	for id, r := range i.peers.Rejections() {
		reason := lineage.WrongHistory
		switch r.Reason {
		case peer.Outdated, peer.OutdatedMember:
			reason = lineage.Outdated
		case peer.Duplicate:
			reason = lineage.Duplicate
		}
		all[id] = failstop.Rejection{Reason: reason, Text: r.Text, Reversed: r.Reason == peer.OutdatedMember}
	}
	return all
}
