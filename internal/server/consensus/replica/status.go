package replica

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// Role is the raft role of a member.
type Role uint8

const (
	Follower Role = iota
	Candidate
	Leader
)

func (r Role) String() string { return [...]string{"follower", "candidate", "leader"}[r] }

// Status is what a member knows of the cluster. It is immutable.
type Status struct {
	ID           uint64
	Role         Role
	Leader       uint64 // 0: unknown
	LeaderActive bool   // a message from the leader was received within an election timeout
	Term         uint64
	Commit       uint64
	Applied      uint64
	Appending    bool   // entries were being written to the log at the last tick, or later
	Transferee   uint64 // leadership is being transferred to this member; 0: no transfer

	Successor uint64 // the voter that should take over from this leader, as of the last tick; 0: none

	Voters         []uint64 // in a joint configuration, the incoming ones
	Outgoing       []uint64 // in a joint configuration, the outgoing voters
	Learners       []uint64
	RemovalPending bool // this member's removal is in its log, but not applied
	LostLog        bool // this member has lost entries that it had acknowledged: see mismatch.go
	Ahead          bool // this member has committed entries that its leader lacks: see mismatch.go

	Progress []Progress // the other members' progress, sorted by ID; set only on the leader

	SlowReads uint64 // ReadIndex requests that were repeated
	Dropped   uint64 // messages from other members that were not acceptable

	// See Interruptions.
	interruptions   uint64
	freezes         freezes
	electionTimeout time.Duration

	Recovery        Recovery
	recoveryChanged chan struct{}

	// Both are zero while a leader is known.
	LeaderLost  time.Time // when this member lost its leader, or started
	leaderFound chan struct{}
}

// LeaderFound returns a channel that is closed when a later status has a leader. It is nil if this one has.
func (s *Status) LeaderFound() <-chan struct{} { return s.leaderFound }

// RecoveryChanged returns a channel that is closed when a later status has another Recovery.
func (s *Status) RecoveryChanged() <-chan struct{} { return s.recoveryChanged }

// RemovalConfirmed reports whether this member was certainly removed from the
// cluster. says reports whether another member says so.
//
// A removed member never comes back, and a single member may be wrong or lie. So
// there are two ways to be certain. Either this member has applied its removal
// and a voter confirms it, or a majority of the voters that this member knows say
// so. It counts itself among them if its log contains the removal: of two voters,
// only one is left to confirm.
//
// Having applied the removal is not enough. Until another member has applied it
// too, the others may need this member's vote to find out.
func (s *Status) RemovalConfirmed(says func(id uint64) bool) bool {
	others, own := 0, 0
	for _, id := range s.Voters {
		if id != s.ID && says(id) {
			others++
		} else if id == s.ID && s.RemovalPending {
			own = 1
		}
	}
	applied := !slices.Contains(s.Voters, s.ID) && !slices.Contains(s.Learners, s.ID)
	return others > 0 && (applied || own+others > len(s.Voters)/2)
}

// FirstIndex returns the index of the oldest entry that this member can send.
func (r *Replica[R]) FirstIndex() uint64 {
	first, _ := r.log.FirstIndex() // never fails
	return first
}

// LastIndex returns the index of the newest entry in this member's log.
func (r *Replica[R]) LastIndex() uint64 {
	last, _ := r.log.LastIndex() // never fails
	return last
}

// Failed returns how many commands have ended without a result since the start.
func (r *Replica[R]) Failed() uint64 { return r.metrics.failed.Value() }

// Progress is what a leader knows of a follower. It is updated at each tick.
type Progress struct {
	ID      uint64
	Match   uint64 // last index at which its log agrees with the leader's
	Next    uint64
	State   string // raft's flow control state: StateProbe, StateReplicate or StateSnapshot
	Active  bool   // a message from it was received within an election timeout
	Learner bool
	Losses  int // how often in succession it has lost leadership recently

	Silent   bool // it has not responded for much longer than heartbeats usually take
	CaughtUp bool // it responds, and has synced every entry that was committed an election timeout ago
}

// Incarnation returns the number of this run of the member, counted from 1.
func (r *Replica[R]) Incarnation() uint64 { return r.log.Incarnation() }

// Status returns the core's state as of the last call of Work. Progress, Successor and
// Transferee take longer to collect, and are set only if all is true.
func (c *Core) Status(all bool) Status {
	s := Status{
		ID:             c.o.ID,
		Role:           Follower,
		Leader:         c.lead,
		LeaderActive:   c.leaderActive(),
		Term:           c.term,
		Commit:         c.commit,
		Applied:        c.applied,
		Appending:      c.EntryAppendsInFlight() > 0,
		Voters:         c.members.GetVoters(),
		Outgoing:       c.members.GetVotersOutgoing(),
		Learners:       c.members.GetLearners(),
		RemovalPending: c.removalIndex > c.applied,
		LostLog:        c.mismatch.proven && c.mismatch.side == behind,
		Ahead:          c.mismatch.proven && c.mismatch.side == ahead,
		SlowReads:      c.reads.retries,
		Dropped:        c.dropped,
	}
	switch c.role {
	case raft.StateLeader:
		s.Role = Leader
	case raft.StateCandidate, raft.StatePreCandidate:
		s.Role = Candidate
	}
	if all && s.Role == Leader {
		s.Transferee = c.Transferee()
		if best, ok := c.election.successor(); ok {
			s.Successor = best.ID
		}
		c.node.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
			if id != c.o.ID {
				s.Progress = append(s.Progress, Progress{
					ID: id, Match: p.Match, Next: p.Next, State: p.State.String(),
					Active: p.RecentActive, Learner: kind == raft.ProgressTypeLearner, Losses: c.election.tenures.lost(id, c.tick),
					Silent: c.election.silent(id), CaughtUp: c.election.caughtUp(id, p.Match),
				})
			}
		})
		slices.SortFunc(s.Progress, func(a, b Progress) int { return cmp.Compare(a.ID, b.ID) })
	}
	return s
}

// raftLogger passes raft's own messages to a slog.Logger. Raft logs elections at
// the level Info; here that is Debug, because Replica logs each change of leader.
type raftLogger struct{ l *slog.Logger }

func (r raftLogger) log(level slog.Level, text func() string) {
	if r.l != nil && r.l.Enabled(context.Background(), level) {
		r.l.Log(context.Background(), level, text())
	}
}

func (r raftLogger) print(level slog.Level, v []any) {
	r.log(level, func() string { return fmt.Sprint(v...) })
}

func (r raftLogger) printf(level slog.Level, format string, v []any) {
	r.log(level, func() string { return fmt.Sprintf(format, v...) })
}

func (r raftLogger) Debug(v ...any)                   { r.print(slog.LevelDebug, v) }
func (r raftLogger) Debugf(format string, v ...any)   { r.printf(slog.LevelDebug, format, v) }
func (r raftLogger) Info(v ...any)                    { r.print(slog.LevelDebug, v) }
func (r raftLogger) Infof(format string, v ...any)    { r.printf(slog.LevelDebug, format, v) }
func (r raftLogger) Warning(v ...any)                 { r.print(slog.LevelWarn, v) }
func (r raftLogger) Warningf(format string, v ...any) { r.printf(slog.LevelWarn, format, v) }
func (r raftLogger) Error(v ...any)                   { r.print(slog.LevelError, v) }
func (r raftLogger) Errorf(format string, v ...any)   { r.printf(slog.LevelError, format, v) }

// Raft calls these when one of its invariants is broken.

func (r raftLogger) Fatal(v ...any)                 { panic("raft: " + fmt.Sprint(v...)) }
func (r raftLogger) Fatalf(format string, v ...any) { panic("raft: " + fmt.Sprintf(format, v...)) }
func (r raftLogger) Panic(v ...any)                 { panic("raft: " + fmt.Sprint(v...)) }
func (r raftLogger) Panicf(format string, v ...any) { panic("raft: " + fmt.Sprintf(format, v...)) }
