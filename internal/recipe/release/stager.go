package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/recipe/machines"
)

// judgeInterval is the time between evaluations of the reports. Evaluating each event would take quadratic time.
const judgeInterval = 50 * time.Millisecond

// A stager takes a candidate through its stages.
type stager struct {
	*publisher
	roster   *machines.Roster
	rollout  rollout
	awaited  map[string]machines.Machine // the last reports of the selected targets, by ID
	progress Progress
}

// newStager returns an error if any stage would select no machine.
func (p *publisher) newStager(ctx context.Context) (*stager, error) {
	s := &stager{publisher: p, awaited: map[string]machines.Machine{}}
	err := p.retry(ctx, func() (err error) {
		s.roster, err = p.folder.roster(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, stage := range p.Stages {
		if _, err := stage.extend(nil, s.roster.Machines()); err != nil {
			return nil, err
		}
		s.rollout.Stages = append(s.rollout.Stages, stage.String())
	}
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

	s.rollout.ID, s.rollout.Release, s.rollout.Changes = s.lease, s.record.Number, s.changes
	for _, stage := range s.Stages {
		s.rollout.Stage++
		if err := s.runStage(ctx, stage); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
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
	return view.Follow(ctx, s.folder.Store, o)
}

func (s *stager) runStage(ctx context.Context, stage Stage) error {
	s.update()
	selected, err := stage.extend(s.rollout.Machines, s.roster.Machines())
	if err != nil {
		return err
	}
	s.rollout.Machines = selected
	s.update()
	if err := s.confirm(ctx); err != nil || stage.observe == 0 {
		return err
	}
	if err := s.watch(ctx, stage.observe, func(Progress) bool { return false }); err != nil {
		return err
	}
	// The absence of a failure proves nothing: a machine may have died less than one TTL ago, or its check may hang.
	return s.confirm(ctx)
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

// update computes the progress. A selected target remains awaited if it restarts or withdraws its report. One that was
// already silent when its machine was selected is not awaited.
func (s *stager) update() {
	for id, m := range s.awaited {
		m.Status = machines.Silent // unless it is still listed
		s.awaited[id] = m
	}
	var others []machines.Machine
	for _, m := range s.roster.Machines() {
		_, wasSelected := s.awaited[m.ID]
		isSelected := isEligible(m) && contains(s.rollout.Machines, m.Machine)
		m.Staged = wasSelected || isSelected
		if m.Staged {
			s.awaited[m.ID] = m
		} else {
			others = append(others, m)
		}
	}
	s.progress = s.rollout.progress(slices.AppendSeq(others, maps.Values(s.awaited)))
}
