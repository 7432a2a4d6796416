package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// snapshotSender sends snapshots to one member, one at a time.
type snapshotSender struct {
	to   *member
	wake chan struct{} // capacity 1: next is set

	mu struct {
		sync.Mutex
		next   *pb.Message
		cancel context.CancelCauseFunc // ends the current transfer
	}
}

var errReplaced = errors.New("peer: replaced by a newer snapshot")

// enqueue requests a snapshot transfer and cancels any transfer in progress: Raft requests a new snapshot only after it
// has given up on the previous one.
func (s *snapshotSender) enqueue(m *pb.Message) {
	s.mu.Lock()
	s.mu.next = m
	if s.mu.cancel != nil {
		s.mu.cancel(errReplaced)
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default: // already notified
	}
}

func (s *snapshotSender) run(ctx context.Context) {
	p, to := s.to.p, hex(s.to.id)
	backoff := p.o.backoff()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		one, cancel := context.WithCancelCause(ctx)
		s.mu.Lock()
		m := s.mu.next
		s.mu.next, s.mu.cancel = nil, cancel
		s.mu.Unlock()
		if m == nil {
			cancel(nil)
			continue
		}

		p.metrics.snapshotsSending.With(to).Add(1)
		began := time.Now()
		err := s.send(one, m)
		p.metrics.snapshotsSending.With(to).Add(-1)
		if err == nil {
			backoff.Reset()
			p.metrics.snapshotsSent.With(to).Inc()
			p.metrics.snapshotSendSeconds.With(to).Observe(time.Since(began).Seconds())
			p.o.Logger.Info("sent snapshot", "peer-id", to, "took", time.Since(began))
		} else if one.Err() == nil {
			p.metrics.snapshotSendFailures.With(to).Inc()
			p.o.Logger.Warn("failed to send snapshot", "peer-id", to, "error", err)
			// Back off before reporting the failure, because Raft requests the next snapshot as soon as SnapshotSent is
			// called.
			pause.For(one, p.o.jitter(backoff.Next()))
		}
		if errors.Is(err, errReplaced) {
			p.o.Logger.Info("the snapshot transfer restarts, because raft has requested another one", "peer-id", to)
		}
		s.mu.Lock()
		replaced := s.mu.next != nil
		s.mu.cancel = nil
		s.mu.Unlock()
		cancel(nil)
		if !replaced {
			p.o.SnapshotSent(s.to.id, err == nil)
		}
	}
}

type receiverKey struct{}

// Receiver returns the member that a call of Options.WriteSnapshot writes for.
func Receiver(ctx context.Context) uint64 {
	id, _ := ctx.Value(receiverKey{}).(uint64)
	return id
}

// send sends a snapshot and waits until the other member has stored it.
func (s *snapshotSender) send(ctx context.Context, m *pb.Message) (err error) {
	write := s.to.p.o.WriteSnapshot
	if write == nil {
		return errors.New("peer: this member sends no snapshots")
	}
	t := newTransfer(ctx, s.to, m)
	defer func() { t.close(err) }()
	if err := t.connected(func(*link) error { return nil }); err != nil { // connect first, so that no snapshot is made in vain
		return err
	}
	index := m.GetSnapshot().GetMetadata().GetIndex()
	is, err := write(context.WithValue(ctx, receiverKey{}, s.to.id), index, t)
	switch {
	case t.failure != nil:
		return t.failure
	case err != nil:
		return failure("write snapshot", err)
	case is.GetIndex() < index || is.GetTerm() == 0 || is.GetConfState() == nil:
		return fmt.Errorf("peer: the snapshot is of index %d, term %d, but index %d is required", is.GetIndex(), is.GetTerm(), index)
	}
	return t.finish(is)
}
