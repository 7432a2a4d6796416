package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

const (
	// judgeInterval is the least time between evaluations of the reports. Evaluating each event would take quadratic
	// time, and people do not notice this delay.
	judgeInterval = 50 * time.Millisecond

	// judgeTimePerTarget extends that interval in a large fleet, so that evaluations take a constant share of a processor.
	judgeTimePerTarget = 100 * time.Microsecond

	// A confirmed round waits for its delivery to the folder's other machines: this long for each, and at most deliveryMax.
	deliveryPerTarget, deliveryMax = time.Millisecond, 10 * time.Second
)

// A stager takes a candidate through its stages.
type stager struct {
	*publisher
	roster   *machines.Roster
	selector selector
	attempt  release.Attempt
	rollout  release.Rollout
	subjects map[string]*subject // by the ID of the report
	progress Progress
	course   []release.StageCourse

	restarts    []*subject // those that have restarted during the current observation
	lastRestart time.Time
}

// newStager returns an error if any stage cannot select its machines.
func (p *publisher) newStager(ctx context.Context) (*stager, error) {
	s := &stager{publisher: p, attempt: release.Attempt{Changes: release.HashOf(p.changes)}, subjects: map[string]*subject{}}
	s.rollout.ID = p.lease
	err := p.retry(ctx, func() (err error) {
		s.roster, err = p.folder.roster(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.roster.FindDead(ctx)
	var plans []StagePlan
	s.selector, plans = p.planStages(p.base.Log, s.attempt.Changes, s.roster.Machines())
	for i, stage := range p.Stages {
		if plans[i].Err != nil {
			return nil, plans[i].Err
		}
		s.rollout.Stages = append(s.rollout.Stages, stage.String())
	}
	s.course = courseOf(plans)
	s.rollout.Machines = plans[0].Machines // a machine that disappears from now on fails the stage, and is not replaced
	s.update()
	return s, nil
}

// run returns nil if all stages have passed.
func (s *stager) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() { cancel(s.roster.Follow(ctx)) })
	wg.Go(func() {
		if err := s.watchEdits(ctx); !release.IsDenial(err) { // promote checks the keys in any case
			cancel(err)
		}
	})

	s.rollout.Release, s.rollout.Changes = s.record.Number, s.changes
	s.record.Stages, s.record.Tolerate = formatStages(s.Stages), s.Tolerance.String()
	defer func() { s.record.Observation = release.Observation{} }()
	s.record.Attempt, s.record.Course = &s.attempt, s.course
	s.attempt.Begin(s.selector.last, s.rollout.Machines)
	for i, stage := range s.Stages {
		s.rollout.Stage++
		if err := s.runStage(ctx, stage); err != nil {
			someLeft := slices.ContainsFunc(s.progress.Machines, func(m MachineState) bool { return m.left })
			s.attempt.Fail(s.progress.Stage, s.progress.culprits(), someLeft)
			if failed := s.progress.names(MachineState.HasFailed); len(failed) > 0 {
				s.course[i].Result, s.course[i].Failed = stageFailed, firstNames(failed)
			}
			return cmp.Or(context.Cause(ctx), err)
		}
		s.course[i].Result = stagePassed
	}
	s.attempt = release.Attempt{Changes: s.attempt.Changes}
	return nil
}

// watchEdits returns an error as soon as a key that the candidate changes is no longer as it was planned. The candidate
// would hide that edit on the selected machines, and could never be promoted.
func (s *stager) watchEdits(ctx context.Context) error {
	planned := map[string]int64{}
	for _, c := range s.Changes {
		planned[c.Key] = c.Revision
	}
	o := view.Options{Timeout: s.folder.Timeout}
	o.Key, o.End = view.Prefix(s.folder.Prefix)
	o.Apply = func(u view.Update) error {
		stored := map[string]int64{}
		for _, e := range u.Events {
			key := string(e.Kv.Key)
			if _, isPlanned := planned[key]; isPlanned && !u.Reset {
				return errEdited(key)
			}
			stored[key] = e.Kv.ModRevision
		}
		if u.Reset {
			return s.compareRevisions(stored)
		}
		return nil
	}
	return view.Follow(ctx, s.folder.Store.WithoutSlots(), o)
}

func (s *stager) runStage(ctx context.Context, stage Stage) error {
	if s.rollout.Stage > 1 {
		selected, err := s.selector.extend(stage, s.rollout.Machines, s.roster.Machines())
		if err != nil {
			return err
		}
		isEarlier := func(name string) bool { return release.ContainsName(s.rollout.Machines, name) }
		setMachines(&s.course[s.rollout.Stage-1], slices.DeleteFunc(slices.Clone(selected), isEarlier))
		s.rollout.Machines = selected
	}
	if err := s.writeLists(ctx); err != nil {
		return err
	}
	for _, one := range s.subjects {
		one.restarted = false
	}
	s.update()
	if err := s.confirm(ctx); err != nil || (stage.observe == 0 && !stage.manual) {
		return err
	}
	return s.observe(ctx, stage)
}

// observe returns nil once the selected machines have kept the candidate for the time of the stage (RO6).
func (s *stager) observe(ctx context.Context, stage Stage) error {
	length := stage.observe
	if stage.manual {
		s.restarts = nil
		if err := s.awaitApproval(ctx); err != nil {
			return err
		}
		length = 0
		if s.mustRepeat(s.progress) { // the person may have looked at the previous process
			length = time.Until(s.lastRestart.Add(stage.observe))
		}
	}
	// Each subject restarts at most once, so this ends.
	for ; ; length = stage.observe {
		s.restarts = nil
		if length > 0 {
			if err := s.announce(ctx, release.Observation{Until: time.Now().Add(length).UTC().Truncate(time.Millisecond)}); err != nil {
				return err
			}
		}
		if err := s.watch(ctx, length, s.mustRepeat); err != nil {
			return err
		}
		isCutShort := s.mustRepeat(s.progress)
		// The absence of a failure proves nothing: a machine may have died less than one TTL ago, or its check may hang.
		if err := s.confirm(ctx); err != nil || !(isCutShort || s.mustRepeat(s.progress)) {
			return err
		}
	}
}

// mustRepeat reports whether restarts have invalidated the observation. An orderly one is a short absence, which the
// tolerance may cover. Otherwise no observation would end while a large fleet is restarted one by one.
func (s *stager) mustRepeat(p Progress) bool {
	names := map[string]bool{}
	for _, one := range s.restarts {
		if !one.orderly {
			return true
		}
		names[one.last.Machine] = true
	}
	return len(names) > p.spare
}

// confirm starts a round, and waits until all selected machines have confirmed the candidate in it.
func (s *stager) confirm(ctx context.Context) error {
	s.rollout.Round++
	ops := []txn.Op{txn.Put(s.folder.Key(release.RolloutKey), release.Encode(s.announcement()), s.lease)}
	if s.rollout.Round == 1 {
		ops = append(ops, s.folder.putRecord(s.record))
	}
	if _, err := s.commit(ctx, &pb.TxnRequest{Success: ops}); err != nil {
		return err
	}
	if s.rollout.Round == 1 && s.Started != nil {
		s.Started(Result{Release: s.record.Release, Saved: s.result.Saved})
	}
	err := s.awaitRound(ctx)
	if late := slices.IndexFunc(s.progress.Machines, MachineState.isLate); err == nil && late >= 0 {
		for i, m := range s.progress.Machines {
			s.progress.Machines[i].overdue = m.isLate()
		}
		return fmt.Errorf("%s has not confirmed it within %v; check its log, and the quota of the reports",
			s.progress.Machines[late].Machine, s.Limit)
	}
	return err
}

// awaitRound waits until all selected machines have confirmed the round, or the limit has passed. The machines of a large stage
// wait for admission slots, for as long as the members need. So there, the limit counts from the latest confirmation.
//
// Each round is sent to the whole fleet, even if one canary confirms it at once. Several in a row would delay all heartbeats
// until the machines search for another member. So a round lasts until the members have had time to deliver it.
func (s *stager) awaitRound(ctx context.Context) error {
	fewest, since := math.MaxInt, time.Now()
	delivered := since.Add(min(time.Duration(len(s.roster.Machines()))*deliveryPerTarget, deliveryMax))
	return s.watch(ctx, math.MaxInt64, func(p Progress) bool {
		if late := p.countLate(); s.rollout.IsLarge() && late < fewest {
			fewest, since = late, time.Now()
		}
		return (p.IsConfirmed() && !time.Now().Before(delivered)) || time.Since(since) >= s.Limit
	})
}

// watch evaluates the reports until done returns true or the time is over. It returns an error if the stage fails.
func (s *stager) watch(ctx context.Context, limit time.Duration, done func(Progress) bool) error {
	for began := time.Now(); ; {
		s.update()
		for _, m := range s.progress.Machines {
			if m.HasFailed() {
				return fmt.Errorf("%s: %s", m.Machine, m.Error)
			}
		}
		if _, selected := s.progress.Count(); selected == 0 {
			return errors.New("all selected machines were drained")
		}
		if s.Progress != nil {
			s.Progress(s.progress)
		}
		if done(s.progress) || time.Since(began) >= limit {
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.tenure.Lost():
			return errLockLost
		case <-time.After(s.progress.judgePause()):
		}
	}
}

func (p Progress) judgePause() time.Duration {
	return max(judgeInterval, time.Duration(len(p.Machines))*judgeTimePerTarget)
}

// update computes the progress. A target that was already silent when its machine was selected is not a subject.
func (s *stager) update() {
	var all []machines.Machine
	listed := map[string]*machines.Machine{}
	for _, m := range s.roster.Machines() {
		if s.subjects[m.ID] == nil && isEligible(m) && release.ContainsName(s.rollout.Machines, m.Machine) {
			s.subjects[m.ID] = &subject{last: m}
		}
		if s.subjects[m.ID] != nil {
			listed[m.ID] = &m
		} else {
			m.Staged = false
			all = append(all, m)
		}
	}
	left := map[string]bool{}
	for id, one := range s.subjects {
		if failure, ok := s.roster.Failure(id, s.rollout.ID); ok {
			one.reported = failure
		}
		if one.update(listed[id], s.rollout.ID) {
			s.restarts = append(s.restarts, one)
			s.lastRestart = time.Now()
		}
		left[id] = one.hasLeft()
		all = append(all, one.report(s.rollout.ID))
	}
	s.progress = progressOf(&s.rollout, s.record, all, left)
}
