package leader

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ComparedAt identifies data that are equal on all members: the state at an
// index, or the keys at a revision, given what was compacted.
type ComparedAt struct {
	Index               state.Index // 0 if the checksum covers the keys at Revision
	Revision, Compacted state.Revision
}

// Checksums are the checksums of one member.
type Checksums map[ComparedAt]uint64

// Comparison compares the checksums of all members. If a majority of the voters
// agrees, it raises a CORRUPT alarm for each member that differs. Otherwise the
// alarm names no member.
type Comparison struct {
	Interval time.Duration // time between rounds; default 2 s
	Timeout  time.Duration // time limit of one round; default Interval

	View func() *state.View

	// At returns the revision at which keys are compared, or 0 to skip a round.
	// Default: only checksums that members have stored are compared.
	At   func() state.Revision
	Name string // names the check in the log, if At is set

	// Checksums returns the checksums of a member, which may be this one.
	Checksums func(ctx context.Context, id state.MemberID, at state.Revision) (Checksums, error)

	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

// undecidedMax is how many successive rounds may end without a majority before
// the alarm is raised, if not all members have answered.
const undecidedMax = 3

// Run is the task that compares checksums.
func (c Comparison) Run(ctx context.Context, term state.Term) error {
	c.Interval = cmp.Or(c.Interval, 2*time.Second)
	c.Timeout = cmp.Or(c.Timeout, c.Interval)
	ticker := time.NewTicker(untilScheduled(time.Now(), c.Interval))
	defer ticker.Stop()
	for undecided := 0; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		ticker.Reset(c.Interval)
		var at state.Revision
		if c.At != nil {
			if at = c.At(); at == 0 {
				continue
			}
		}
		wrong, split, all := c.round(ctx, at)
		if !split {
			undecided = 0
		} else if undecided++; all || undecided >= undecidedMax {
			wrong = append(wrong, 0)
		}
		for _, id := range wrong {
			c.raiseAlarm(ctx, term, id)
		}
		if at != 0 {
			c.Log.Info("finished "+c.Name, "revision", at, "corrupt-members", len(wrong))
		}
	}
}

// round compares the checksums of all members once. Its results are those of FindDifferent.
func (c Comparison) round(ctx context.Context, at state.Revision) (wrong []state.MemberID, split, all bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	view := c.View()
	return FindDifferent(view.Members(), func(id state.MemberID) (Checksums, error) {
		if view.Corrupt(id) {
			return nil, nil
		}
		sums, err := c.Checksums(ctx, id, at)
		if err != nil {
			c.Log.Debug("could not get the checksums of a member", "member-id", hex(id), "error", err)
		}
		return sums, err
	})
}

// raiseAlarm raises a CORRUPT alarm unless there is one for this member.
func (c Comparison) raiseAlarm(ctx context.Context, term state.Term, id state.MemberID) {
	if c.View().Corrupt(id) {
		return
	}
	c.Log.Error("members hold different data", "corrupt-member-id", hex(id))
	err := c.Propose(ctx, state.Command{Kind: state.Alarm, Term: term, Request: &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, MemberID: uint64(id), Alarm: pb.AlarmType_CORRUPT,
	}})
	if err != nil && ctx.Err() == nil {
		c.Log.Warn("could not raise the alarm", "error", err)
	}
}

// FindDifferent calls get for all members at once and compares their checksums.
// wrong are the members that differ from a majority of the voters, sorted. split
// reports a difference for which there is no majority, and all that no call has
// failed.
func FindDifferent(members []state.Member, get func(state.MemberID) (Checksums, error)) (wrong []state.MemberID, split, all bool) {
	var voters []state.MemberID
	var calls sync.WaitGroup
	var mu sync.Mutex                                      // protects places and all
	places := map[ComparedAt]map[uint64][]state.MemberID{} // members by checksum
	all = true
	for _, m := range members {
		if !m.Learner {
			voters = append(voters, m.ID)
		}
		calls.Go(func() {
			sums, err := get(m.ID)
			mu.Lock()
			defer mu.Unlock()
			all = all && err == nil
			for place, sum := range sums {
				if places[place] == nil {
					places[place] = map[uint64][]state.MemberID{}
				}
				places[place][sum] = append(places[place][sum], m.ID)
			}
		})
	}
	calls.Wait()

	for _, groups := range places {
		if len(groups) < 2 {
			continue
		}
		split = true
		for right, group := range groups {
			votes := 0
			for _, id := range group {
				if slices.Contains(voters, id) {
					votes++
				}
			}
			if votes <= len(voters)/2 {
				continue
			}
			for sum, others := range groups {
				if sum != right {
					wrong = append(wrong, others...)
				}
			}
		}
	}
	slices.Sort(wrong)
	wrong = slices.Compact(wrong)
	return wrong, split && len(wrong) == 0, all
}

func hex(id state.MemberID) string { return strconv.FormatUint(uint64(id), 16) }
