package member

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A scrub removes deleted and compacted values from the files of this member. It is not replicated and stores no
// state: each step leaves files that an ordinary truncation of the log or compaction of the table could have left. So
// a crash only ends it, and the operator starts another one. scrubcalls.go starts it on all members.

const (
	scrubInterval    = 50 * time.Millisecond // polling interval while waiting for a condition
	scrubWaitTimeout = 2 * time.Minute       // timeout of each such wait
)

// scrubber runs the scrubs of this member, and knows the state of the last one.
type scrubber struct {
	// Immutable.
	*node
	disks     *disks
	waitSwept func(context.Context, state.Revision) error
	oldData   func() ([]string, error) // see Options.OldData; may be nil
	wanted    chan struct{}            // capacity 1; sent to with mu held

	mu     sync.Mutex
	status memberinfo.Scrub
}

// start requests a scrub. If a scrub is running, a second scrub follows it, because the first may have missed the
// latest deletions.
func (s *scrubber) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	wake.Up(s.wanted)
	if s.status.State != memberinfo.ScrubRunning {
		s.status = memberinfo.Scrub{State: memberinfo.ScrubRunning, Step: "starting"}
	}
}

func (s *scrubber) get() memberinfo.Scrub {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *scrubber) setStep(step string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.Step = step
}

// finish reports the result of a scrub, unless another one follows.
func (s *scrubber) finish(result memberinfo.Scrub) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.wanted) == 0 {
		s.status = result
	}
}

// await reports a step, and calls check until it returns nil. It returns the last error if that takes too long.
func (s *scrubber) await(ctx context.Context, step string, check func() error) (err error) {
	s.setStep(step)
	pause.Until(ctx, scrubInterval, scrubWaitTimeout, func() bool {
		err = check()
		return err == nil
	})
	return err
}

// Run runs the requested scrubs until ctx ends.
func (s *scrubber) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wanted:
		}
		began := time.Now()
		s.log.Info("scrubbing the files of this member")
		result := memberinfo.Scrub{State: memberinfo.ScrubDone}
		err := s.scrub(ctx)
		if err == nil && s.oldData != nil {
			result.Skipped, err = s.oldData()
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			result = memberinfo.Scrub{State: memberinfo.ScrubFailed, Error: err.Error()}
			s.log.Warn("could not scrub the files of this member", "error", err)
		default:
			s.log.Info("scrubbed the files of this member", "took", time.Since(began), "skipped", result.Skipped)
		}
		s.finish(result)
	}
}

func (s *scrubber) scrub(ctx context.Context) error {
	if err := s.await(ctx, "catching up", func() error { return s.readyToScrub(ctx) }); err != nil {
		return err
	}
	s.setStep("removing compacted revisions")
	if err := s.waitSwept(ctx, s.view().Compacted); err != nil {
		return err
	}
	if err := s.scrubTable(ctx); err != nil {
		return err
	}
	if err := s.scrubLog(ctx); err != nil {
		return err
	}
	return s.await(ctx, "waiting for a snapshot transfer to end", s.checkNoneReceived)
}

// readyToScrub returns an error unless this member has applied all committed entries, and has enough disk space.
func (s *scrubber) readyToScrub(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout*2/3) // so that the reason reaches the caller in time
	defer cancel()
	if err := s.replica.Barrier(ctx); err != nil {
		return errors.New("it is behind the cluster, or has no leader: wait until 'kvorum status' reports it healthy")
	}
	if s.disks.full.Load() { // A disk that is not almost full has room for one step of the rewrite.
		return errors.New("its disk is almost full: free some space")
	}
	return nil
}

func (s *scrubber) scrubTable(ctx context.Context) error {
	const rewriting = "rewriting files"
	s.setStep(rewriting)
	step := s.machine.Scrub()
	for progressed := time.Now(); ctx.Err() == nil; {
		status, err := step(ctx)
		switch {
		case err != nil || status.Done:
			return err
		case status.Wait == state.ScrubWaitsForReaders:
			s.disks.budget.removeDeferred()
			if waited := time.Since(progressed); waited > scrubWaitTimeout {
				return errors.New("its old data is in use: wait until backups, snapshots and large reads have ended")
			} else if waited > time.Second {
				s.setStep("waiting for backups, snapshots and large reads to end")
			}
			pause.For(ctx, scrubInterval)
			continue
		case status.Wait == state.ScrubWaitsForCompactions: // running compactions do much of the scrub's work
			s.setStep(rewriting)
			pause.For(ctx, scrubInterval)
		case status.Files > 0:
			s.setStep(fmt.Sprintf("%s (%d of %d)", rewriting, status.Rewritten, status.Files))
		}
		progressed = time.Now()
	}
	return ctx.Err()
}

// scrubLog removes all present files of the log, once every member has applied their entries. Until then, a witness
// may have the only other copy of an acknowledged write (I4), and a member that is behind would need a snapshot.
func (s *scrubber) scrubLog(ctx context.Context) error {
	cut, err := s.replica.CutLog(ctx)
	if err != nil {
		return err
	}
	err = s.await(ctx, "waiting for all members to apply the log", func() (err error) {
		if s.replica.LastIndex() < cut.Last { // a new leader has truncated the log, so cut.Last may never be applied
			var next replica.LogCut
			if next, err = s.replica.CutLog(ctx); err != nil {
				return err
			}
			cut = next
		}
		return s.appliedByAll(ctx, cut.Last)
	})
	if err != nil {
		return err
	}
	s.setStep("removing the log")
	if err := s.machine.Flush(); err != nil {
		return err
	}
	return s.replica.EraseLog(ctx, cut)
}

// appliedByAll returns an error unless all members, including this one, have applied an entry.
func (s *scrubber) appliedByAll(ctx context.Context, index uint64) error {
	if uint64(s.view().Index) < index { // first, because the entries may add members
		return errors.New("it cannot apply its log: check 'kvorum status'")
	}
	for _, other := range s.callAll(ctx, scrubStatus) {
		if other.State == memberinfo.ScrubUnknown {
			return fmt.Errorf("it has to keep its log for member %s: %s", other.Name, other.Error)
		}
		if other.Applied < index {
			return fmt.Errorf("it has to keep its log for member %s, which is behind: check 'kvorum status'", other.Name)
		}
	}
	return nil
}

// checkNoneReceived returns an error while a snapshot from another member is on the disk. storage.Run removes an outdated one,
// and package peer an unfinished one that its sender does not continue.
func (s *scrubber) checkNoneReceived() error {
	if area := s.machine.Staging(); area.Receiving() || len(area.Staged()) > 0 {
		return errors.New("it is still receiving a snapshot")
	}
	return nil
}
