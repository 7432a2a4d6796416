package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Space raises the NOSPACE alarm before the members stop because their disks are full, and clears it once there
// is space again. It compacts old history before writes are refused.
type Space struct {
	*Autopilot
	Size  func() int64 // returns the size of the store in bytes
	Swept func() state.Revision

	// Quota returns a member's quota and store size in bytes; quota is 0 if unknown. Quotas may differ between members,
	// for example while an operator raises them.
	Quota func(ctx context.Context, id state.MemberID) (quota, size int64)

	Disks func(ctx context.Context) Disks

	// Wake causes a check before the next periodic one. It may be nil.
	Wake <-chan struct{}
}

// Disks describes the free space of the voters.
type Disks struct {
	// Full lists the voters whose disks are almost full, if the cluster would lose its quorum without them. Urgent is false if the
	// quorum depends on them only because other voters are unreachable. The alarm then waits for returnTime, since those voters
	// may be restarting.
	Full   []state.MemberID
	Urgent bool

	// Spare is how many more bytes a quorum can store before its disks are almost full. It may be negative; nil: unknown.
	Spare *int64
}

const (
	spaceInterval = time.Second
	returnTime    = 30 * time.Second // time within which a restarted voter usually responds again

	// Fractions of the quota.
	nearlyFull = 0.95 // usage that explains an alarm whose cause is not stored
	clearUsage = 0.90 // usage below which an alarm is cleared, unless the quota is small
)

// clearBelow returns the size below which an alarm is cleared: two more of the largest requests
// fit, so that the next one does not raise it again.
func clearBelow(quota, requestMax int64) int64 {
	usual := int64(clearUsage * float64(quota))
	return max(quota/2, min(usual, quota-2*requestMax))
}

// diskAlarm is the member ID of the alarm for full disks. Quota alarms name the member that has
// reached its quota.
const diskAlarm state.MemberID = 0

// watchDisks raises the alarm before too many members stop because their disks are full, and clears it when there is space. since
// is when the disks were first seen full, or zero.
func (s Space) watchDisks(ctx context.Context, term state.Term, disks Disks, since *time.Time) (plan string) {
	full, urgent := disks.Full, disks.Urgent
	switch {
	case len(full) == 0:
		*since = time.Time{}
	case since.IsZero():
		*since = s.Clock.Now()
	}
	view := s.View()
	alarm := &pb.AlarmMember{MemberID: uint64(diskAlarm), Alarm: pb.AlarmType_NOSPACE}
	raised := slices.ContainsFunc(view.Alarms(pb.AlarmType_NOSPACE), func(a *pb.AlarmMember) bool { return a.MemberID == alarm.MemberID })
	var names []string
	for _, id := range full {
		names = append(names, nameOf(view, id))
	}
	switch {
	case raised && view.AlarmCause(alarm) != state.AlarmByCluster:
	case raised && len(full) > 0:
		return "The NOSPACE alarm is cleared once there is space on the disk of " + strings.Join(names, " or ")
	case raised:
		if s.alarm(ctx, term, pb.AlarmRequest_DEACTIVATE, diskAlarm) {
			s.did(ctx, term, ClearAlarm, "Writes are accepted again", "There is space on the disks.")
		}
	case len(full) > 0 && (urgent || s.Clock.Now().Sub(*since) >= returnTime):
		if s.alarm(ctx, term, pb.AlarmRequest_ACTIVATE, diskAlarm) {
			s.did(ctx, term, RefuseWrites, "Writes are refused", "Almost full: the disk of "+strings.Join(names, ", ")+".")
		}
	}
	return ""
}

// alarm changes a NOSPACE alarm, and reports whether that has succeeded.
func (s Space) alarm(ctx context.Context, term state.Term, action pb.AlarmRequest_AlarmAction, member state.MemberID) bool {
	err := s.Propose(ctx, state.Command{Kind: state.Alarm, Term: term, Request: &pb.AlarmRequest{
		Action: action, MemberID: uint64(member), Alarm: pb.AlarmType_NOSPACE,
	}})
	if err != nil && ctx.Err() == nil {
		s.Log.Warn("autopilot: could not change the alarm", "action", action, "error", err)
	}
	return err == nil
}

// Run is the task that watches the size of the store.
func (s Space) Run(ctx context.Context, term state.Term) error {
	var fullSince time.Time
	wasFull := false // the store was nearly full during the alarm; used if the alarm's cause is not stored
	return s.everyOrWhen(ctx, spaceInterval, s.Wake, func() {
		settings, size := s.Settings(), s.Size()
		quota := settings.QuotaBytes
		used := 0.0
		if quota > 0 {
			used = float64(size) / float64(quota)
		}
		disks := s.Disks(ctx)
		plan := s.watchDisks(ctx, term, disks, &fullSince)
		view := s.View()
		alarms := view.Alarms(pb.AlarmType_NOSPACE)
		wasFull = len(alarms) > 0 && (wasFull || used >= nearlyFull)

		var ended []*pb.AlarmMember
		limits := limitsOf(settings)
		for _, a := range alarms {
			// Never clear an alarm that a client may have raised, perhaps to stop writes deliberately.
			cause := view.AlarmCause(a)
			maybeByClient := cause == state.AlarmByClient || (cause == state.AlarmByUnknown && !wasFull)
			if maybeByClient || a.MemberID == uint64(diskAlarm) {
				continue
			}
			limit, size := quota, size // the leader's values; the member's may differ, as after a defragmentation
			if own, its := s.Quota(ctx, state.MemberID(a.MemberID)); own != 0 {
				limit, size = own, max(size, its)
			}
			if limit > 0 && size >= clearBelow(limit, settings.RequestBytesMax) {
				limits = []int64{clearBelow(limit, settings.RequestBytesMax)}
				plan = fmt.Sprintf("The NOSPACE alarm is cleared once less than %.0f %% of the quota is used; it is %.0f %%",
					100*float64(clearBelow(limit, settings.RequestBytesMax))/float64(limit), 100*float64(size)/float64(limit))
				continue
			}
			ended = append(ended, a)
		}
		s.plan(ClearAlarm, 0, plan)
		if len(ended) > 0 {
			s.clear(ctx, term, ended, used)
		}

		if disks.Spare != nil {
			limits = append(limits, size+*disks.Spare)
		}
		s.compactEarly(ctx, term, size, limits)
	}, ClearAlarm)
}

func (s Space) clear(ctx context.Context, term state.Term, alarms []*pb.AlarmMember, used float64) {
	for _, a := range alarms {
		if !s.alarm(ctx, term, pb.AlarmRequest_DEACTIVATE, state.MemberID(a.MemberID)) {
			return
		}
	}
	if !s.View().Alarmed(pb.AlarmType_NOSPACE) {
		s.did(ctx, term, ClearAlarm, "Writes are accepted again", fmt.Sprintf("%.0f %% of the quota is used.", 100*used))
	}
}
