package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/recipe/machines"
)

// judgeInterval is the time between evaluations of the reports. Evaluating each event would take quadratic time, and
// people do not notice this delay.
const judgeInterval = 50 * time.Millisecond

// A stager takes a candidate through its stages.
type stager struct {
	*publisher
	roster   *machines.Roster
	selector selector
	attempt  attempt
	rollout  rollout
	subjects map[string]*subject // by the ID of the report
	restarts int                 // the tolerated restarts of all subjects
	progress Progress
}

// newStager returns an error if any stage cannot select its machines.
func (p *publisher) newStager(ctx context.Context) (*stager, error) {
	s := &stager{publisher: p, attempt: attempt{Changes: hashOf(p.changes)}, subjects: map[string]*subject{}}
	s.rollout.ID = p.lease
	err := p.retry(ctx, func() (err error) {
		s.roster, err = p.folder.roster(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, c := range p.Changes {
		s.selector.keys = append(s.selector.keys, c.Key)
	}
	slices.Sort(s.selector.keys)
	last, isRetry := p.base.lastAttempt(s.attempt.Changes)
	if isRetry {
		s.selector.last = *last.Attempt
	}
	// An operator has decided on an abort, and chooses the machines with a tag.
	needsSuspects := isRetry && !p.Elsewhere && last.Status != Aborted && p.Stages[0].tag == "" && time.Since(last.Time) < retryWindow

	var selected []string
	all := s.roster.Machines()
	for i, stage := range p.Stages {
		if selected, err = s.selector.extend(stage, selected, all); err != nil {
			return nil, err
		}
		if i == 0 && needsSuspects {
			if name := s.selector.missingSuspect(selected, all); name != "" {
				return nil, &RetryError{last.Number, name}
			}
		}
		if i == 0 {
			s.rollout.Machines = selected // a machine that disappears from now on fails the stage, and is not replaced
		}
		s.rollout.Stages = append(s.rollout.Stages, stage.String())
	}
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
		if err := s.watchEdits(ctx); !isDenial(err) { // promote checks the keys in any case
			cancel(err)
		}
	})

	s.rollout.Release, s.rollout.Changes = s.record.Number, s.changes
	s.record.Attempt = &s.attempt
	s.attempt.suspect(s.rollout.Machines)
	s.attempt.excuseAllBut(s.selector.last.blamed())
	for _, stage := range s.Stages {
		s.rollout.Stage++
		if err := s.runStage(ctx, stage); err != nil {
			s.blame()
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	s.attempt = attempt{Changes: s.attempt.Changes}
	return nil
}

// blame makes suspects of the machines that have failed. Those of the first stage remain suspects only if it has failed.
func (s *stager) blame() {
	culprits := s.progress.culprits()
	if len(culprits) > 0 && s.rollout.Stage > 1 {
		s.attempt.Machines = nil
	}
	s.attempt.suspect(culprits)
	s.attempt.excuseAllBut(append(culprits, s.selector.last.blamed()...))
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
	return view.Follow(ctx, s.folder.Store, o)
}

func (s *stager) runStage(ctx context.Context, stage Stage) error {
	if s.rollout.Stage > 1 {
		selected, err := s.selector.extend(stage, s.rollout.Machines, s.roster.Machines())
		if err != nil {
			return err
		}
		s.rollout.Machines = selected
	}
	for _, one := range s.subjects {
		one.restarted = false
	}
	s.update()
	if err := s.confirm(ctx); err != nil || stage.observe == 0 {
		return err
	}
	// Each subject restarts at most once, so this ends.
	for {
		before := s.restarts
		hasRestarted := func(Progress) bool { return s.restarts != before }
		if err := s.watch(ctx, stage.observe, hasRestarted); err != nil {
			return err
		}
		// The absence of a failure proves nothing: a machine may have died less than one TTL ago, or its check may hang.
		if err := s.confirm(ctx); err != nil || s.restarts == before {
			return err
		}
	}
}

// confirm starts a round, and waits until all selected machines have confirmed the candidate in it.
func (s *stager) confirm(ctx context.Context) error {
	s.rollout.Round++
	ops := []kv.Op{kv.Put(s.folder.key(rolloutKey), encode(s.rollout), s.lease)}
	if s.rollout.Round == 1 {
		ops = append(ops, s.folder.putRecord(s.record))
	}
	if _, err := s.commit(ctx, &pb.TxnRequest{Success: ops}); err != nil {
		return err
	}
	err := s.watch(ctx, s.Limit, Progress.IsConfirmed)
	if late := slices.IndexFunc(s.progress.Machines, MachineState.isLate); err == nil && late >= 0 {
		for i, m := range s.progress.Machines {
			s.progress.Machines[i].overdue = m.isLate()
		}
		return fmt.Errorf("%s has not confirmed it within %v; check its log, and the quota of the reports",
			s.progress.Machines[late].Machine, s.Limit)
	}
	return err
}

// watch evaluates the reports until done returns true or the time is over. It returns an error if the stage fails.
func (s *stager) watch(ctx context.Context, limit time.Duration, done func(Progress) bool) error {
	for began := time.Now(); ; {
		s.update()
		for _, m := range s.progress.Machines {
			if m.Selected && m.Error != "" {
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
		case <-time.After(judgeInterval):
		}
	}
}

// update computes the progress. A target that was already silent when its machine was selected is not a subject.
func (s *stager) update() {
	var all []machines.Machine
	listed := map[string]*machines.Machine{}
	for _, m := range s.roster.Machines() {
		if s.subjects[m.ID] == nil && isEligible(m) && contains(s.rollout.Machines, m.Machine) {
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
			s.restarts++
		}
		left[id] = one.hasLeft()
		all = append(all, one.report(s.rollout.ID))
	}
	s.progress = s.rollout.progress(all, left)
}
