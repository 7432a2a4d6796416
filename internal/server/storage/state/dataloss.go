package state

import (
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// This file defines how a store continues if it may have lost acknowledged writes: after a restore, a recovery, or
// the forced promotion of a standby.

// DefaultBump is more revisions than a busy cluster creates in a day.
const DefaultBump = 1_000_000_000

// SurvivingStore is the data that has survived. *Loader implements it, and describes the methods.
type SurvivingStore interface {
	Revision() Revision
	RevokeLeasesOf(matches func(key string) bool) error
	Compact(at Revision) error
}

// ContinueAfterLoss prepares a store for clients that may have seen later states of it. highest is the last revision that is known
// to have existed, or 0.
//
// It withdraws the candidates of rollouts, and releases the locks of their publishers: such a rollout may have failed in
// the lost writes. Unless bump is 0, it then skips that many revisions and compacts them. So no revision is used twice,
// and each watch ends with an error that makes its client read again.
func ContinueAfterLoss(s SurvivingStore, highest Revision, bump uint64) error {
	if err := s.RevokeLeasesOf(keyspace.IsReleaseLock); err != nil || bump == 0 {
		return err
	}
	return s.Compact(max(highest, s.Revision()) + Revision(bump))
}
