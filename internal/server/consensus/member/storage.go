package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// ErrTableDamaged is part of an error of Open or Run that OpenOrRepair may be able to repair.
var ErrTableDamaged = errors.New("the storage engine is damaged")

var errDirectoryLost = errors.New("the data directory is lost")

const (
	// flushInterval is the longest time that an applied entry waits for a flush of the table.
	flushInterval = 30 * time.Second

	// stopTimeout is how long a member may take to stop. It needs milliseconds unless its disk hangs.
	stopTimeout = 20 * time.Second
)

// storage knows whether the files of a running member can still be trusted. There are three ways in
// which they fail:
//
//   - A write fails. The member ends at once; see tableFS.
//   - A file of the table cannot be read. The read fails, and the member shuts down cleanly, so that
//     OpenOrRepair can replace the table.
//   - The data directory is deleted or replaced. The member leaves the cluster and accepts no more
//     writes, but keeps its state readable until it is stopped: the open files may be the last copy.
type storage struct {
	// Immutable after Open.
	log                                   *slog.Logger
	machine                               *state.Machine
	budget                                *diskBudget
	tableFailed                           tableFailure
	markSuspect                           func(cause error) error // makes the next start verify the whole table
	flushInterval, recentAge, stopTimeout time.Duration
	directory                             atomic.Pointer[directory] // nil: not watched
	newFiles                              chan struct{}             // capacity 1: the table may have written files

	// failure ends with the first damage or loss as its cause.
	failure context.Context
	fail    context.CancelCauseFunc
	report  sync.Once

	// stopping ends when the member begins to stop, released when its table may be closed.
	stopping context.Context
	stop     context.CancelCauseFunc
	released context.Context
	release  context.CancelFunc

	opened atomic.Bool // set at the end of Open, which returns earlier errors directly
}

// newStorage returns a storage without a state machine, which the caller sets once it has opened the table.
func newStorage(o *Options, failed tableFailure) *storage {
	s := &storage{
		log: o.Log, tableFailed: failed, markSuspect: o.markSuspect, newFiles: make(chan struct{}, 1),
		flushInterval: cmp.Or(o.flushInterval, flushInterval), recentAge: cmp.Or(o.recentAge, recentAge),
		budget:      &diskBudget{fs: o.FS, dir: o.State.Dir},
		stopTimeout: cmp.Or(o.stopTimeout, stopTimeout),
	}
	s.failure, s.fail = context.WithCancelCause(context.Background())
	s.stopping, s.stop = context.WithCancelCause(context.Background())
	s.released, s.release = context.WithCancel(context.Background())
	return s
}

// lost returns an error if the data directory is lost.
func (s *storage) lost() error {
	if d := s.directory.Load(); d != nil && s.failure.Err() == nil {
		s.reportLost(d.checkFolders())
	}
	if cause := context.Cause(s.failure); errors.Is(cause, errDirectoryLost) {
		return cause
	}
	return nil
}

func (s *storage) reportLost(err error) {
	if err == nil {
		return
	}
	s.report.Do(func() {
		s.log.Error("the data directory is lost: this member accepts no more writes. "+
			"If it is the only member, run 'kvorum snapshot save FILE' now, before you stop it. "+
			"Otherwise stop it and replace it, as 'kvorum rejoin --help' describes", "error", err)
		s.fail(fmt.Errorf("%w: %w", errDirectoryLost, err))
	})
}

// reportDamage is called on the goroutine whose read has failed.
func (s *storage) reportDamage(err error) {
	if !s.opened.Load() || !isDamage(err) || s.lost() != nil {
		return
	}
	s.report.Do(func() {
		s.log.Error("the storage engine is damaged: this member stops serving, and copies the data from "+
			"another member. If there is none, restore a backup or run 'kvorum recover' on the data directory", "error", err)
		s.fail(fmt.Errorf("%w: %w", ErrTableDamaged, err))
	})
}

// supervise calls run, and returns even if that hangs with its disk. If the data directory is lost, it calls onLoss
// and keeps the table open until ctx ends.
func (s *storage) supervise(ctx context.Context, run func(context.Context) error, onLoss func()) error {
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	var failed error
	select {
	case err := <-ended:
		return err
	case failed = <-s.tableFailed:
	case <-s.stopping.Done():
	}
	timeout := s.stopTimeout
	if ctx.Err() == nil && s.lost() != nil {
		onLoss()
		<-ctx.Done()
		failed, timeout = nil, time.Second // the table may be blocked for good
	}
	s.release()
	if failed != nil {
		return failed
	}
	select {
	case err := <-ended:
		return err
	case err := <-s.tableFailed:
		return err
	case <-time.After(timeout):
	}
	if cause := context.Cause(s.failure); errors.Is(cause, errDirectoryLost) {
		return cause
	}
	// The cause is not wrapped: the files are still open, so the caller cannot repair them.
	return fmt.Errorf("the member did not stop within %v, probably because its disk hangs (it was stopping after: %v)",
		timeout, context.Cause(s.stopping))
}

// stopped is called by run with the error of its goroutines, before it closes the table. It returns
// the reason why the member stops. Once the table may be closed, it calls endReaders.
func (s *storage) stopped(err error, endReaders func()) error {
	<-s.released.Done()
	endReaders()
	if d := s.directory.Swap(nil); d != nil {
		d.close()
	}
	cause := context.Cause(s.failure)
	if errors.Is(cause, ErrTableDamaged) {
		return errors.Join(cause, s.markSuspect(cause))
	}
	return cmp.Or(cause, err)
}

// Run returns an error when the files fail. Until then it checks every second that they
// exist, removes outdated snapshots, and flushes the table of a store that is too quiet to reach the other limits.
func (s *storage) Run(ctx context.Context, a *applied) error {
	context.AfterFunc(ctx, func() { s.stop(context.Cause(ctx)) })
	tick := time.NewTicker(min(time.Second, s.flushInterval, s.recentAge))
	defer tick.Stop()
	_, flushed := s.machine.Applied()
	flushedAt := time.Now()
	for ctx.Err() == nil {
		if d := s.directory.Load(); d != nil && s.lost() == nil {
			_ = s.machine.KeepFilesOpen() // the table reports damage itself; other errors are retried in the next round
			s.reportLost(d.checkLog())
		}
		s.dropIgnoredSnapshots()
		switch applied, durable := s.machine.Applied(); {
		case applied == durable || durable != flushed:
			flushed, flushedAt = durable, time.Now()
		case time.Since(flushedAt) >= s.flushInterval,
			time.Since(flushedAt) >= s.recentAge && a.unflushed.Load() >= recentFlushBytes:
			flushedAt = time.Now()
			_ = s.machine.ExtendLastFile() // an error here also fails the flush
			a.requestFlush()
		}
		select {
		case <-s.failure.Done():
			return context.Cause(s.failure)
		case <-s.newFiles:
			pause.For(ctx, 10*time.Millisecond) // Pebble announces files just before it lists them
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	return nil
}

// dropIgnoredSnapshots removes the received snapshots that the state has passed. Raft does not report that it has ignored one,
// for example because its sender is no longer the leader.
func (s *storage) dropIgnoredSnapshots() {
	if s.failure.Err() != nil {
		return
	}
	if err := s.machine.Staging().Drop(uint64(s.machine.View().Index)); err != nil {
		s.log.Warn("could not remove an outdated snapshot: the next start tries again", "error", err)
	}
}
