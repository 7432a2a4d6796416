package member

import (
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
)

// Accident is why a member cannot take part in its cluster.
type Accident uint8

const (
	// LostData means that the data directory was emptied or rolled back.
	LostData = Accident(failstop.LostData)

	// Cloned means that the data directory was copied from a member that is still running.
	Cloned = Accident(failstop.Cloned)

	// SecondCluster means that the member has bootstrapped a cluster of its own in place of one that exists.
	SecondCluster = Accident(failstop.SecondCluster)

	// Outvoted means that most voters reject the member. That does not show which side has the right data.
	Outvoted = Accident(failstop.Outvoted)

	// Dropped means that another member has removed this one, but the voters that this one knows have not confirmed it.
	Dropped = Accident(failstop.Dropped)

	// Ahead means that most voters were rolled back and have continued, while this member has kept the later entries.
	Ahead = Accident(failstop.Ahead)
)

// AccidentError is returned by Run when the member has stopped because of its data directory.
type AccidentError struct {
	Accident Accident
	Evidence string
	PeerURLs []string // peer URLs of members through which this one can rejoin
}

func (e *AccidentError) Error() string {
	return map[Accident]string{
		LostData: "the data directory was emptied or rolled back, so this member has forgotten votes and " +
			"acknowledged writes",
		Cloned: "the data directory was copied from a member that is still running",
		SecondCluster: "this member started without data and bootstrapped a second cluster, but its original cluster " +
			"still exists",
		Ahead: "this member is ahead of its cluster: the data of most voters was rolled back, and it has changes " +
			"that they have lost",
		Dropped: "this member was removed from the cluster or dropped by --force-new-cluster",
		Outvoted: "most members of the cluster have different data than this one, because they were bootstrapped or " +
			"restored without it",
	}[e.Accident] + " (" + e.Evidence + ")"
}
