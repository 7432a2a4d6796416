// Package memberinfo defines the types that a member and its API share: what a member reports about itself and its
// cluster, and the changes that the API requests. It imports neither of them.
package memberinfo

import (
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Status is what a member knows of the cluster at one moment.
type Status struct {
	Cluster state.ClusterID
	Member  state.MemberID
	Leader  state.MemberID // 0 if none is known
	CutOff  bool           // it knows no leader, or leads while a quorum is silent
	Removed bool           // the cluster has removed it, so it is about to stop; implies CutOff
	Learner bool           // this member has no vote
	Replica bool           // it is a read replica: a learner that serves all requests
	Stale   bool           // it is a read replica that may be too far behind to serve

	Term      state.Term
	Committed state.Index
	Applied   state.Index

	Interruptions uint64 // increases while it has no leader, and after it was frozen

	// While Leader is 0: since when, and a channel that is closed when it changes.
	LeaderLost  time.Time
	LeaderFound <-chan struct{}

	Stall health.Stall // work that has made no progress for several seconds; empty: none
	Stuck bool         // the Raft loop has stopped processing ticks

	// Recovery is nil once the member may serve its state after a start. Until then it is a
	// channel that is closed when this field or Isolated changes.
	Recovery <-chan struct{}
	Isolated bool // the member has never had data and finds no leader, or no leader raises its format
}

// Change assigns a member a new role in the cluster.
type Change struct {
	Member state.MemberID
	Vote   Vote
}

// Vote is a member's role in the consensus.
type Vote uint8

const (
	NoMember Vote = iota
	Learner       // receives the log and has no vote
	Voter
)

// Batch is calls of one connection that are proposed or confirmed together.
type Batch = rpc.Batch[state.Outcome]

// Traffic is statistics of the messages between a member and its peers.
type Traffic struct {
	LeaderSince    time.Time // zero: there is no leader
	Sent, Received uint64    // messages with log entries
	Peers          []PeerTraffic
}

// PeerTraffic holds the statistics for one peer. Last, Mean, Deviation, Min and Max are round-trip times.
type PeerTraffic struct {
	ID                              state.MemberID
	Last, Mean, Deviation, Min, Max time.Duration
	Answered, Lost                  uint64

	Connected  bool
	LastAnswer time.Time     // zero: none in this run
	ClockAhead time.Duration // offset from this member's clock at the last response
	Log        state.Index   // the peer's match index; 0 unless this member leads
}

// Plan is what the autopilot is going to do, or why it cannot.
type Plan = health.Plan[state.MemberID]

// RareChange is a change of a key that seldom changes.
type RareChange struct {
	Key      string
	Revision state.Revision
	More     int // changes in the same folder about that time, which are not listed
}
