package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/alarm"
)

// Alarms returns the alarms of a type, or all if it is NONE.
func (v *View) Alarms(t pb.AlarmType) []*pb.AlarmMember { return alarm.Messages(v.alarms.All(t)) }

// Alarmed reports whether any member has an alarm of a type.
func (v *View) Alarmed(t pb.AlarmType) bool { return len(v.alarms.All(t)) > 0 }

// Corrupt reports whether a member has a CORRUPT alarm: its state differs from that
// of the others.
func (v *View) Corrupt(id MemberID) bool {
	return v.alarms.Has(alarm.Alarm{Type: pb.AlarmType_CORRUPT, Member: uint64(id)})
}

// WritesSuspended reports whether there is a CORRUPT alarm that names no member of
// the cluster: the states of members differ, but it is not known which are right.
func (v *View) WritesSuspended() bool {
	return slices.ContainsFunc(v.alarms.All(pb.AlarmType_CORRUPT), func(a alarm.Alarm) bool {
		_, ok := v.Member(MemberID(a.Member))
		return !ok
	})
}

// AlarmCause is what raised an alarm.
type AlarmCause = alarm.Cause

// The causes of alarms.
const (
	AlarmByUnknown AlarmCause = alarm.Unknown // raised before format 6
	// Raised by a member; NOSPACE then means that the quota was reached or, if the alarm names no member, that disks
	// were almost full.
	AlarmByCluster AlarmCause = alarm.Cluster
	AlarmByClient  AlarmCause = alarm.Client
)

// AlarmCause returns what raised an active alarm.
func (v *View) AlarmCause(a *pb.AlarmMember) AlarmCause {
	return v.alarms.Cause(alarm.Alarm{Type: a.Alarm, Member: a.MemberID})
}

// strayAlarmsMax is the number of active alarms at which new ones for nonexistent members are refused.
const strayAlarmsMax = 100

// CheckAlarm returns an error if an alarm cannot be raised: its type is unknown, or there are
// too many. As in etcd, NOSPACE may name a member that does not exist: tests of alerts do that. In
// formats 2 to 5, it may not. CORRUPT may only name member 0: the leader has found that members
// differ, but not which of them is wrong, and all writes stop.
func (v *View) CheckAlarm(q *pb.AlarmRequest) error {
	if _, known := pb.AlarmType_name[int32(q.Alarm)]; !known {
		return fault.Malformed
	}
	_, member := v.Member(MemberID(q.MemberID))
	wholeClusterCorrupt := q.Alarm == pb.AlarmType_CORRUPT && q.MemberID == 0
	if member || q.Alarm == pb.AlarmType_NONE || wholeClusterCorrupt {
		return nil
	}
	if v.Format < originsFormat || q.Alarm == pb.AlarmType_CORRUPT || len(v.alarms.All(pb.AlarmType_NONE)) >= strayAlarmsMax {
		return fault.MemberNotFound
	}
	return nil
}

func (b *batch) alarm(q *pb.AlarmRequest) (Outcome, error) {
	if err := b.access.Alarm(q); err != nil {
		return refused(err)
	}
	if q.Action == pb.AlarmRequest_ACTIVATE && b.next.Format >= limitsFormat {
		if err := b.next.CheckAlarm(q); err != nil {
			return refused(err)
		}
	}

	var reported []alarm.Alarm
	a := alarm.Alarm{Type: q.Alarm, Member: q.MemberID}
	if b.next.Format >= originsFormat {
		a.Cause = alarm.Client
		if b.principal == Cluster {
			a.Cause = alarm.Cluster
		}
	}
	switch q.Action {
	case pb.AlarmRequest_GET:
		reported = b.next.alarms.All(q.Alarm)
	case pb.AlarmRequest_ACTIVATE:
		if q.Alarm != pb.AlarmType_NONE {
			b.next.alarms = b.next.alarms.Raise(&b.rows, a)
			reported = []alarm.Alarm{a}
		}
	case pb.AlarmRequest_DEACTIVATE:
		// The leader may have decided before a client raised the alarm again.
		if b.principal == Cluster && b.next.alarms.Cause(a) == alarm.Client {
			break
		}
		var cleared bool
		if b.next.alarms, cleared = b.next.alarms.Clear(&b.rows, a); cleared {
			reported = []alarm.Alarm{a}
		}
	}

	return Outcome{Response: &pb.AlarmResponse{Header: header(b.keys.Revision()), Alarms: alarm.Messages(reported)}}, nil
}
