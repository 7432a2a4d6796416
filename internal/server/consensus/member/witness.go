package member

import (
	"errors"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A witness is a Member whose state machine has no data (internal/server/storage/state/witness.go), which leads only to hand over entries that
// it alone has (internal/server/consensus/replica/witness.go), and which then does none of the leader's tasks.

// Limits on the log that a witness retains. Memory may hold up to twice witnessKeepEntries.
const (
	witnessLogBytes     = 256 << 20 // on disk
	witnessKeepBytes    = 1 << 20   // in memory
	witnessKeepEntries  = 1000
	witnessSegmentBytes = 4 << 20

	witnessInflightBytes = 4 << 20 // limit on unacknowledged entries read from disk for a lagging member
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

// checkWitness returns an error if the data belongs to a witness and this member is not one, or vice versa.
func checkWitness(v *state.View, self state.MemberID, witness bool) error {
	switch m, known := v.Member(self); {
	case !known || m.Witness == witness:
		return nil
	case witness:
		return errors.New("this is the data of an ordinary member: start it with 'kvorum server', or give the witness an empty data directory")
	}
	return errors.New("this is the data of a witness, which contains no keys: start it with 'kvorum witness', or give the new member an empty data directory")
}
