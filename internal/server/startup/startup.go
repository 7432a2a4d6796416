// Package startup decides what a starting server does with its data directory. It does no I/O: bootstrap.Inspect reads
// the directory, and package server carries out the action.
package startup

// Directory describes a data directory. The zero value is an empty one.
type Directory struct {
	EtcdData bool // It has the files of etcd, or a conversion that has not finished.
	Stopped  bool // An earlier run has proved that the data is unusable.
	Rejoin   RejoinStage

	// The remaining fields come from the member's identity.
	Role     Role
	Started  bool // The member has a log, so it may have voted and acknowledged writes.
	Restored bool // A restore, an import or a conversion has written the data.
	Removed  bool // The cluster has confirmed the removal of the member.
	Forced   bool // --force-new-cluster was applied at the previous start or earlier.
}

// RejoinStage is the progress of a request to replace the member by a new one.
type RejoinStage int

const (
	NotRequested RejoinStage = iota
	Requested                // The old data is in place.
	Moving                   // The cluster has accepted the new member, and part of the old data is set aside.
	Moved                    // The old data is set aside. An identity, if there is one, belongs to the new member.
)

// Role is the kind of a member. The zero value means that the directory has no identity.
type Role int

const (
	Ordinary Role = iota + 1
	Witness
	ReadReplica
)

// Flags are the settings that the decision depends on.
type Flags struct {
	Role     Role
	Convert  bool // --convert-etcd-data
	Force    bool // --force-new-cluster
	Join     bool // --join
	Existing bool // --initial-cluster-state=existing
	Auto     bool // --initial-cluster-state=auto
}

// Action is what the server does. Other members may still reject it.
type Action string

const (
	Bootstrap Action = "bootstrap" // Create a cluster with the initial members.
	Join      Action = "join"      // Become a member of a running cluster, or bootstrap it if Flags.Auto permits.
	Resume    Action = "resume"    // Continue with the stored data.
	Rejoin    Action = "rejoin"    // Join in place of the stored member, and then set its data aside.
	Convert   Action = "convert"   // Replace the files of etcd, and then decide again.
	Force     Action = "force"     // Resume without the other members, unless they have a quorum or joined later.
	Refuse    Action = "refuse"    // Exit without changing a file.
)

// Reason is why the action is Refuse. It is zero for other actions.
type Reason int

const (
	UnconvertedData Reason = iota + 1
	ForceContradictsRejoin
	StoppedEarlier
	WrongRole
	RemovedMember
)

// Decide returns the action of the first case that applies.
func Decide(d Directory, f Flags) (Action, Reason) {
	rejoined := d.Rejoin == Moved && d.Started
	// With Auto, all members share their flags, so Force may be meant for another one.
	newlyForced := f.Force && d.Started && !d.Forced && !f.Auto

	switch {
	case d.EtcdData && !f.Convert:
		return Refuse, UnconvertedData
	case d.EtcdData && f.Role != Ordinary:
		return Refuse, WrongRole
	case d.EtcdData:
		return Convert, 0

	case d.Rejoin == Requested && newlyForced:
		return Refuse, ForceContradictsRejoin
	case d.Rejoin != NotRequested && !rejoined:
		return Rejoin, 0
	case d.Removed && f.Auto:
		return Rejoin, 0

	case d.Stopped:
		return Refuse, StoppedEarlier
	case d.Role != 0 && d.Role != f.Role:
		return Refuse, WrongRole
	case d.Removed && f.Existing: // A script may have added the member again without emptying its directory.
		return Join, 0
	case d.Removed:
		return Refuse, RemovedMember

	case d.Started && f.Force:
		return Force, 0
	case d.Started || d.Restored:
		return Resume, 0
	case f.Join || f.Existing:
		return Join, 0
	}
	return Bootstrap, 0
}
