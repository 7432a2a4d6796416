package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

// A scrub removes deleted and compacted values from the files of this member. It is not replicated and stores no
// state: each step leaves files that an ordinary truncation of the log or compaction of the table could have left. So
// a crash only ends it, and the operator starts another one. scrubcalls.go starts it on all members.

const (
	scrubInterval = 50 * time.Millisecond // between two checks of a condition
	scrubPatience = 2 * time.Minute       // for one condition
)

// scrubber is the state of the last scrub.
type scrubber struct {
	wanted chan struct{} // capacity 1; sent to with mu held

	mu     sync.Mutex
	status backend.Scrub
}

func newScrubber() *scrubber {
	return &scrubber{wanted: make(chan struct{}, 1), status: backend.Scrub{State: backend.ScrubIdle}}
}

// start requests a scrub. One that is running may have missed the latest deletions, so another one follows it.
func (s *scrubber) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	notify(s.wanted)
	if s.status.State != backend.ScrubRunning {
		s.status = backend.Scrub{State: backend.ScrubRunning, Step: "starting"}
	}
}

func (s *scrubber) get() backend.Scrub {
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
func (s *scrubber) finish(result backend.Scrub) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.wanted) == 0 {
		s.status = result
	}
}

// await reports a step, and calls check until it returns nil. It returns the last error if that takes too long.
func (s *scrubber) await(ctx context.Context, step string, check func() error) (err error) {
	s.setStep(step)
	pause.Until(ctx, scrubInterval, scrubPatience, func() bool {
		err = check()
		return err == nil
	})
	return err
}

// runScrubs runs the requested scrubs until ctx ends.
func (m *Member) runScrubs(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.scrubber.wanted:
		}
		began := time.Now()
		m.o.Log.Info("scrubbing the files of this member")
		result := backend.Scrub{State: backend.ScrubDone}
		err := m.scrub(ctx)
		if err == nil && m.o.OldData != nil {
			result.Skipped, err = m.o.OldData()
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			result = backend.Scrub{State: backend.ScrubFailed, Error: err.Error()}
			m.o.Log.Warn("could not scrub the files of this member", "error", err)
		default:
			m.o.Log.Info("scrubbed the files of this member", "took", time.Since(began), "skipped", result.Skipped)
		}
		m.scrubber.finish(result)
	}
}

func (m *Member) scrub(ctx context.Context) error {
	if err := m.scrubber.await(ctx, "catching up", func() error { return m.readyToScrub(ctx) }); err != nil {
		return err
	}
	m.scrubber.setStep("removing compacted revisions")
	if err := m.WaitSwept(ctx, m.View().Compacted); err != nil {
		return err
	}
	if err := m.scrubTable(ctx); err != nil {
		return err
	}
	if err := m.scrubLog(ctx); err != nil {
		return err
	}
	return m.scrubber.await(ctx, "waiting for a snapshot transfer to end", m.dropReceived)
}

// readyToScrub returns an error unless this member has applied all committed entries, and has enough disk space.
func (m *Member) readyToScrub(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout*2/3)
	defer cancel()
	if err := m.Barrier(ctx); err != nil {
		return errors.New("it is behind the cluster, or has no leader: wait until 'kvorum status' reports it healthy")
	}
	// In the worst case, the whole table is written again before its old files are deleted.
	needed := uint64(m.machine.DiskBytes()) + memtableBytes
	if disk, err := m.o.FS.GetDiskUsage(m.o.State.Dir); err == nil && disk.AvailBytes < needed {
		return fmt.Errorf("it needs %d MiB of free disk space and has %d MiB: free some space",
			needed>>20, disk.AvailBytes>>20)
	}
	if m.diskFull.Load() {
		return errors.New("its disk is almost full: free some space")
	}
	return nil
}

func (m *Member) scrubTable(ctx context.Context) error {
	const rewriting = "rewriting files"
	m.scrubber.setStep(rewriting)
	step := m.machine.Scrub()
	for progressed := time.Now(); ctx.Err() == nil; {
		status, err := step(ctx)
		switch {
		case err != nil || status.Done:
			return err
		case status.Wait == state.ScrubWaitsForReaders:
			if waited := time.Since(progressed); waited > scrubPatience {
				return errors.New("its old data is in use: wait until backups, snapshots and large reads have ended")
			} else if waited > time.Second {
				m.scrubber.setStep("waiting for backups, snapshots and large reads to end")
			}
			pause.For(ctx, scrubInterval)
			continue
		case status.Wait == state.ScrubWaitsForCompactions: // they already remove much of the data
			m.scrubber.setStep(rewriting)
			pause.For(ctx, scrubInterval)
		case status.Files > 0:
			m.scrubber.setStep(fmt.Sprintf("%s (%d of %d)", rewriting, status.Rewritten, status.Files))
		}
		progressed = time.Now()
	}
	return ctx.Err()
}

// scrubLog removes all present files of the log, once every member has applied their entries. Until then, a witness
// may have the only other copy of an acknowledged write (I4), and a member that is behind would need a snapshot.
func (m *Member) scrubLog(ctx context.Context) error {
	cut, err := m.replica.CutLog(ctx)
	if err != nil {
		return err
	}
	err = m.scrubber.await(ctx, "waiting for all members to apply the log", func() (err error) {
		if m.replica.LastIndex() < cut.Last { // a new leader has replaced entries, and there may be no more writes
			var next replica.LogCut
			if next, err = m.replica.CutLog(ctx); err != nil {
				return err
			}
			cut = next
		}
		return m.appliedByAll(ctx, cut.Last)
	})
	if err != nil {
		return err
	}
	m.scrubber.setStep("removing the log")
	if err := m.machine.Flush(); err != nil {
		return err
	}
	return m.replica.EraseLog(ctx, cut)
}

// appliedByAll returns an error unless all members, including this one, have applied an entry.
func (m *Member) appliedByAll(ctx context.Context, index uint64) error {
	if uint64(m.View().Index) < index { // first, because the entries may add members
		return errors.New("it cannot apply its log: check 'kvorum status'")
	}
	for _, other := range m.Scrubs(ctx) {
		if other.State == backend.ScrubUnknown {
			return fmt.Errorf("it has to keep its log for member %s: %s", other.Name, other.Error)
		}
		if other.Applied < index {
			return fmt.Errorf("it has to keep its log for member %s, which is behind: check 'kvorum status'", other.Name)
		}
	}
	return nil
}

// dropReceived removes outdated snapshots from other members, and returns an error if any others are left. Package
// peer removes an unfinished one when its sender does not continue it.
func (m *Member) dropReceived() error {
	if err := m.received.drop(m.View().Index); err != nil || m.received.dir == "" {
		return err
	}
	names, err := m.o.FS.List(m.received.dir)
	if err == nil && slices.ContainsFunc(names, isReceivedSnapshot) {
		err = fmt.Errorf("it is still receiving a snapshot in %s", m.received.dir)
	}
	return err
}

func isReceivedSnapshot(name string) bool { return strings.HasPrefix(name, "received-") }
