package replica

import (
	"errors"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// MemberChange is a change of one member.
type MemberChange struct {
	Member uint64
	Remove bool // false: the member becomes a voter
}

var errRemoved = errors.New("this member was removed from the cluster; use another member")

// forceNew appends entries to a log that make id the only member, in a new term,
// and marks the whole log as committed. It keeps all entries, because this member
// cannot know which of its last ones were committed and acknowledged. The
// exception is its own removal: if that is not known to be committed, it is
// dropped with all that follows. It returns the members that it removes, if any.
//
// If a crash interrupts it, the entries are in the log or not; the next start
// continues from there.
func forceNew(log *raftlog.Log, id uint64, command func(MemberChange) []byte) (removed []uint64, err error) {
	snapshot, err := log.Snapshot()
	if err != nil {
		return nil, fmt.Errorf("this member has never held any data: %w", err)
	}
	at := snapshot.GetMetadata()
	hard, _, err := log.InitialState()
	if err != nil {
		return nil, err
	}
	last, err := log.LastIndex()
	if err != nil {
		return nil, err
	}
	members := at.GetConfState()
	voter := slices.Contains(members.GetVoters(), id)
	if !voter && !slices.Contains(members.GetLearners(), id) {
		return nil, errRemoved
	}
	var tail []*pb.Entry
	if last > at.GetIndex() {
		if tail, err = log.Entries(at.GetIndex()+1, last+1, math.MaxUint64); err != nil {
			return nil, err
		}
	}

	// All other members, including those that the rest of the log may add. If one
	// of these was never added, its removal is refused when it is applied.
	others := slices.Concat(members.GetVoters(), members.GetVotersOutgoing(), members.GetLearners(), members.GetLearnersNext())
	for _, e := range tail {
		_, _, change, err := decodeEntry(e, nil)
		if err != nil || change == nil {
			continue // not a membership change
		}
		removed := removes(change, id)
		if removed && e.GetIndex() <= hard.GetCommit() {
			return nil, errRemoved
		}
		if removed {
			last = e.GetIndex() - 1
			break
		}
		for _, c := range change.Changes {
			others = append(others, c.GetNodeId())
		}
	}
	slices.Sort(others)
	others = slices.DeleteFunc(slices.Compact(others), func(other uint64) bool { return other == id })
	if len(others) == 0 && voter {
		return nil, nil
	}

	var changes []MemberChange
	if !voter {
		changes = append(changes, MemberChange{Member: id})
	}
	for _, other := range others {
		changes = append(changes, MemberChange{Member: other, Remove: true})
	}
	term := hard.GetTerm() + 1
	var entries []*pb.Entry
	for i, c := range changes {
		kind := pb.ConfChangeAddNode
		if c.Remove {
			kind = pb.ConfChangeRemoveNode
		}
		// Batches of this run never have such a high number.
		batch := BatchID{id, log.Incarnation(), math.MaxUint64 - uint64(i)}
		data, err := proto.Marshal(&pb.ConfChangeV2{
			Changes: []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: proto.Uint64(c.Member)}},
			Context: appendCommand(appendFrame(nil, batch, 1), command(c)),
		})
		if err != nil {
			return nil, err
		}
		entries = append(entries, &pb.Entry{
			Index: proto.Uint64(last + 1 + uint64(i)), Term: proto.Uint64(term),
			Type: pb.EntryConfChangeV2.Enum(), Data: data,
		})
	}
	return others, log.ForceCommit(term, id, entries)
}
