package member

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// snapshots sends the state to other members, and receives theirs.
type snapshots struct {
	*node
	received     receivedSnapshots
	space        *snapshotSpace
	noteSnapshot func()            // see applied.noteSnapshot
	seconds      *metric.Histogram // time taken to write a snapshot
	copies       tableCopies       // snapshots being read by members that repair their tables
}

// write writes a snapshot for a member that is behind the log.
func (sn *snapshots) write(ctx context.Context, index uint64, w io.Writer) (*raftpb.SnapshotMetadata, error) {
	s, err := sn.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	s.ForWitness = sn.isWitness(state.MemberID(peer.Receiver(ctx)))
	members := &raftpb.ConfState{}
	err = proto.Unmarshal(s.Configuration, members)
	if err == nil {
		began := time.Now()
		err = s.Write(w)
		sn.seconds.Observe(time.Since(began).Seconds())
	}
	if err := errors.Join(err, s.Close()); err != nil {
		return nil, err
	}
	return &raftpb.SnapshotMetadata{
		Index: proto.Uint64(uint64(s.Index)), Term: proto.Uint64(uint64(s.Term)), ConfState: members,
	}, nil
}

// begin starts to receive a snapshot.
func (sn *snapshots) begin() (staging.Writer, error) {
	if err := sn.space.admitChunk(0, 0); err != nil { // even an empty table has files, and a failed write ends the member
		return nil, err
	}
	return sn.machine.Staging().Begin()
}

// take passes a snapshot to the replica after it was verified and made durable.
func (sn *snapshots) take(message *raftpb.Message) error {
	// Raft does not restore an outdated snapshot, but must still see the message, to report its position to the leader.
	sn.noteSnapshot()
	sn.replica.Step(message)
	return nil
}

func (sn *snapshots) handleTableCopy(ctx context.Context, from uint64, body []byte) ([]byte, error) {
	if len(body) != 3*8 {
		return nil, fault.Malformed
	}
	u := func(i int) uint64 { return binary.BigEndian.Uint64(body[8*i:]) }
	id, offset, lowest := u(0), u(1), state.Index(u(2))
	c := sn.copies.find(from, id)
	if c == nil {
		s, err := sn.snapshotForRepair(ctx, lowest)
		if err != nil {
			return nil, err
		}
		s.ForWitness = sn.isWitness(state.MemberID(from))
		sn.log.Info("sending the data to a member whose storage engine is damaged", "peer-id", fmt.Sprintf("%x", from))
		c = sn.copies.start(from, id, s)
	}
	return c.read(offset)
}

// snapshotForRepair returns a snapshot unless this member's own data is absent, corrupt or too
// old. It needs no quorum, because there may be none without the caller. The caller's log has
// the later entries.
func (sn *snapshots) snapshotForRepair(ctx context.Context, lowest state.Index) (*state.Snapshot, error) {
	if sn.replica.Status().Leader != 0 {
		limited, cancel := context.WithTimeout(ctx, sn.electionTimeout)
		_ = sn.replica.Barrier(limited)
		cancel()
	}
	switch view := sn.view(); {
	case sn.witness:
		return nil, errors.New("it is a witness")
	case view.Corrupt(sn.self()):
		return nil, fault.Corrupt
	case view.Index < max(lowest, 1):
		return nil, fmt.Errorf("it has applied entry %d, but entry %d is needed", view.Index, lowest)
	}
	return sn.machine.Snapshot()
}
