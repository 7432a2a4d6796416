package lineage

import (
	"errors"
	"slices"
)

// Cluster and member IDs follow from settings, or are copied with a disk. So a member also names its lineage and its
// run when it connects, and may be rejected although its IDs are right. What either side does not know never causes a
// rejection. Package peer and the simulator both apply these rules.

// ErrUnknownCaller is the response to a call from a member that the callee has admitted, but does not find in its
// membership. Its text is part of the peer protocol.
var ErrUnknownCaller = errors.New("the caller is not in the membership of this member yet")

// Run is one start of a member.
type Run struct {
	Incarnation uint64 // counts the starts of its data directory
	Token       uint64 // random; 0 for versions that have none
}

// Rejection is why a process is not the member that it claims to be. The zero value means that it is accepted.
type Rejection uint8

const (
	WrongHistory Rejection = iota + 1 // it belongs to a cluster that was bootstrapped or restored separately
	Outdated                          // the cluster has recorded a later run, so its disk was emptied or rolled back
	Duplicate                         // another run is connected and responds at its address, so it is a clone
)

// Check decides whether a member with the lineage l accepts a run of another member. recorded is the latest run of
// that member that the cluster has recorded, or zero.
func (l Lineage) Check(other Lineage, run, recorded Run) Rejection {
	switch {
	case l.Compare(other).Different():
		return WrongHistory
	case recorded != Run{} && run != recorded && run.Incarnation <= recorded.Incarnation:
		return Outdated
	}
	return 0
}

// CheckClone decides between a caller and other runs of the same member that are still connected. Usually those have
// ended unnoticed. If not, the run that responds at the member's address wins, which probe returns. confirmed reports
// that this is the caller.
func CheckClone(caller Run, connected []Run, probe func() (Run, bool)) (confirmed bool, _ Rejection) {
	if !slices.ContainsFunc(connected, func(r Run) bool { return r != caller }) {
		return false, 0
	}
	atAddress, responds := probe()
	if responds && atAddress != caller {
		return false, Duplicate
	}
	return responds, 0
}
