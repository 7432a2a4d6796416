package replica

import (
	"context"
	"fmt"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// LogCut is a boundary between two files of the log.
type LogCut = raftlog.Cut

// CutLog starts a new file of the log, so that EraseLog can remove all present ones.
func (r *Replica[R]) CutLog(ctx context.Context) (LogCut, error) {
	cuts := make(chan LogCut, 1)
	err := r.inAppendLoop(ctx, func() error {
		cut, err := r.log.Cut()
		cuts <- cut
		return err
	})
	if err != nil {
		return LogCut{}, err
	}
	return <-cuts, nil
}

// EraseLog removes the files of the log before a cut. It fails unless the machine holds their entries durably (I5).
// The caller must know that no other member needs them from a witness, which cannot send a snapshot instead.
func (r *Replica[R]) EraseLog(ctx context.Context, cut LogCut) error {
	_, durable := r.machine.Applied()
	if durable < cut.Last {
		return fmt.Errorf("replica: cannot erase entry %d: the state is durable only up to %d", cut.Last, durable)
	}
	return r.inAppendLoop(ctx, func() error { return r.log.Erase(cut, durable) })
}

// EraseDurableLog is EraseLog for a log that ends in entries which the machine does not hold durably. It keeps the files
// that have such entries.
func (r *Replica[R]) EraseDurableLog(ctx context.Context) error {
	_, durable := r.machine.Applied()
	return r.inAppendLoop(ctx, func() error { return r.log.ReleaseUpTo(durable) })
}

// logTask is a change of the log's files that the append loop makes between two appends.
type logTask struct {
	run  func() error
	done chan error // capacity 1
}

// inAppendLoop calls run in the append loop. An error of run stops the replica. If ctx ends first, run may still be
// called; ctx must end when the replica stops.
func (r *Replica[R]) inAppendLoop(ctx context.Context, run func() error) error {
	task := logTask{run, make(chan error, 1)}
	select {
	case r.logTasks <- task:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !r.appends.put(idleMarker) { // wakes the loop
		return fault.Stopped
	}
	select {
	case err := <-task.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runLogTask runs the pending task, if there is one.
func (r *Replica[R]) runLogTask() error {
	select {
	case task := <-r.logTasks:
		err := task.run()
		if task.done <- err; err != nil {
			return fmt.Errorf("replica: %w", err)
		}
	default:
	}
	return nil
}
