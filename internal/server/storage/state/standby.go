package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// This file recognizes the two states in which a cluster has data that clients must not rely on: a standby before its
// first copy is complete, and a source after its standby was promoted. See docs/decisions/0020-follow.md.

// ErrSuperseded ends the renewals and watches at a superseded cluster. Clients retry after its code.
var ErrSuperseded = &fault.Fault{
	Code: fault.Unavailable,
	Text: "kvorum: this cluster was superseded by its standby: connect to the promoted cluster",
}

var promotionAlarm = &pb.AlarmMember{Alarm: pb.AlarmType_CORRUPT}

// Superseded reports whether a standby has stopped the writes of this cluster in order to replace it. Every version does
// that with the alarm CORRUPT for member 0, which indicates damage only if the cluster has raised it itself.
func Superseded(v *View) bool {
	return v.Corrupt(0) && v.AlarmCause(promotionAlarm) == AlarmByClient
}

// CheckCopied returns the refusal of requests by a standby whose first copy is incomplete, or nil. source is the member's
// setting --follow, since the state does not show that it belongs to a standby before that copy begins.
func CheckCopied(v *View, source string) error {
	switch f := v.Follow(); {
	case f.Copying && f.Copies == 1:
		return fault.Incomplete(f.Source)
	case source != "" && f.Source == "" && v.Empty():
		return fault.Incomplete(source)
	}
	return nil
}

// ReportedLineage returns the lineage by which clients recognize this cluster. A promoted standby descends from its source,
// which may be dead and thus unable to send its clients away.
func ReportedLineage(v *View) lineage.Lineage {
	if v.Follow().Promoted {
		return v.Lineage.PromotedFrom(v.FollowedHistory)
	}
	return v.Lineage
}
