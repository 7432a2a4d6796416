package member

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

// A witness is a Member whose machine has no data (state/witness.go), which leads only to hand over entries that
// it alone has (replica/witness.go), and which then does none of the leader's tasks.

// What a witness keeps of the log. Memory holds up to twice as many entries.
const (
	witnessLogBytes     = 256 << 20 // on disk
	witnessKeepBytes    = 1 << 20   // in memory
	witnessKeepEntries  = 1000
	witnessSegmentBytes = 4 << 20

	witnessInflightBytes = 4 << 20 // read from disk and sent to a member that is behind, before it has answered
)

// limitState sets the options that make the state of a witness small.
func limitState(s *state.Options) {
	s.Witness = true
	s.MemtableBytes, s.ValueCacheBytes, s.HistoryCacheBytes = 1<<20, 1<<20, 1<<20
}

// limitReplica sets the options that make the log of a witness small, and let it lead only when it must.
func limitReplica(r *replica.Options[state.Outcome]) {
	r.Core.Witness, r.CampaignEarly = true, false
	r.Core.InflightBytes = witnessInflightBytes
	r.Log.KeepOnDisk, r.Log.KeepEntries = witnessLogBytes, witnessKeepEntries
	r.Log.KeepBytes, r.Log.AwaitedBytes = witnessKeepBytes, witnessKeepBytes
	r.Log.WAL.SegmentBytes = witnessSegmentBytes
}

// checkWitness returns an error if the data are those of a witness and this member is none, or the reverse.
func checkWitness(v *state.View, self state.MemberID, witness bool) error {
	switch m, known := v.Member(self); {
	case !known || m.Witness == witness:
		return nil
	case witness:
		return errors.New("this is the data of an ordinary member: start it with 'kvorum server', or give the witness an empty data directory")
	}
	return errors.New("this is the data of a witness, which contains no keys: start it with 'kvorum witness', or give the new member an empty data directory")
}

func (m *Member) isWitness(id state.MemberID) bool {
	one, known := m.View().Member(id)
	return known && one.Witness
}

// callHasData is a call to the leader. Request: the id of a voter, 8 bytes, big endian. Response: empty, or an error
// unless the voter has everything that was committed before the call.
const callHasData = "has-data"

// keepsData returns an error if a member that is to be removed is the only one with all data. Of three voters without a
// witness, any two that are left have them.
func (m *Member) keepsData(ctx context.Context, removed state.MemberID) error {
	view := m.View()
	own, known := view.Member(removed)
	if _, exists := view.Witness(); !exists || !known || own.Learner || own.Witness {
		return nil
	}
	for _, one := range view.Members() {
		if one.ID == removed || one.Learner || one.Witness {
			continue
		}
		if _, err := m.CallLeader(ctx, callHasData, binary.BigEndian.AppendUint64(nil, uint64(one.ID)), m.handleHasData); err == nil {
			return nil
		}
	}
	return fault.OthersBehind
}

func (m *Member) handleHasData(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, fault.Malformed
	}
	id := binary.BigEndian.Uint64(body)
	until := m.replica.Status().Commit
	for range 10 {
		s := m.replica.Status()
		switch {
		case s.Role != replica.Leader || m.o.Witness:
			return nil, fault.NotLeader
		case id == s.ID || slices.ContainsFunc(s.Progress, func(p replica.Progress) bool { return p.ID == id && p.Active && p.Match >= until }):
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(m.o.Replica.Tick):
		}
	}
	return nil, fault.OthersBehind
}
