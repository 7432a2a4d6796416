package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
)

const (
	confirmBytes = 1 << 20 // bytes between two confirmations
	reportBytes  = 1 << 30 // bytes between two lines in the log
)

// partialSnapshot is a snapshot that is being received. It remains when the connection breaks, so that the
// sender can continue it on the next one.
type partialSnapshot struct {
	p      *Peers
	from   string
	term   uint64
	number uint64 // transfer ID; 0 if the transfer cannot be resumed
	began  time.Time
	writer staging.Writer // nil before the first receive, and after its Finish
	sum    *xxhash.Digest
	bytes  int64 // uncompressed

	decompressor decompressor
}

func (p *Peers) newPartialSnapshot(m *pb.Message, number uint64) *partialSnapshot {
	from := hex(m.GetFrom())
	p.metrics.snapshotsReceiving.With(from).Add(1)
	return &partialSnapshot{p: p, from: from, term: m.GetTerm(), number: number, began: time.Now(), sum: xxhash.New()}
}

// receive passes incoming chunks to the writer, and delivers the snapshot once it is complete. broken
// reports that the connection failed first, so that no response can be sent.
func (s *partialSnapshot) receive(ctx context.Context, conn *connection, m *pb.Message) (broken bool, err error) {
	if s.p.beginSnapshot == nil {
		return false, errors.New("peer: this member receives no snapshots")
	}
	defer conn.keepAlive()()
	if s.writer == nil {
		if s.writer, err = s.p.beginSnapshot(); err != nil {
			return false, failure("receive snapshot", err)
		}
	}
	if err := s.confirm(conn); err != nil {
		return true, err
	}
	for {
		t, payload, err := conn.in.next()
		if err != nil {
			if _, dismissed := refused(err); dismissed {
				s.number = 0
			}
			return true, failure("receive snapshot", noEOF(err))
		}
		switch t {
		case framePing:
			if err := conn.pong(payload); err != nil {
				return true, err
			}
		case frameChunk, frameCompressedChunk:
			before := s.bytes
			if err := s.add(t, payload); err != nil {
				return false, failure("receive snapshot", err)
			}
			if s.bytes/reportBytes > before/reportBytes {
				s.p.o.Logger.Info("still receiving a snapshot", "peer-id", s.from, "bytes", s.bytes)
			}
			if s.bytes/confirmBytes > before/confirmBytes {
				if err := s.confirm(conn); err != nil {
					return true, err
				}
			}
		case frameSnapshotEnd:
			if err := checkEnd(payload, s.bytes, s.sum.Sum64(), m); err != nil {
				return false, err
			}
			if err := s.deliver(ctx, m); err != nil {
				return false, failure("keep snapshot", err)
			}
			return false, nil
		case frameBye:
			s.number = 0
			return true, fmt.Errorf("peer: receive snapshot: the sender has given up: %s", parseBye(payload).Text)
		default:
			return true, unexpectedFrame(t)
		}
	}
}

// add writes the data of a chunk.
func (s *partialSnapshot) add(t frameType, data []byte) (err error) {
	if t == frameCompressedChunk {
		if data, err = s.decompressor.chunk(data); err != nil {
			return err
		}
	}
	if err := s.p.o.AdmitSnapshotChunk(s.bytes, int64(len(data))); err != nil {
		return err
	}
	s.sum.Write(data)
	s.bytes += int64(len(data))
	_, err = s.writer.Write(data)
	return err
}

// deliver makes a complete snapshot durable, and then passes its message on (P5).
func (s *partialSnapshot) deliver(ctx context.Context, m *pb.Message) error {
	writer, at := s.writer, m.GetSnapshot().GetMetadata()
	s.writer = nil
	if err := errors.Join(writer.Finish(staging.EntryID{Index: at.GetIndex(), Term: at.GetTerm()}), ctx.Err()); err != nil {
		return err
	}
	return s.p.o.SnapshotReceived(m)
}

// confirm tells the sender how many bytes have arrived. The sender can free them, and resumes from that offset.
func (s *partialSnapshot) confirm(conn *connection) error {
	if s.number == 0 {
		return nil
	}
	return conn.writeFrame(frameSnapshotPart, binary.BigEndian.AppendUint64(nil, uint64(s.bytes)))
}

// finish records the result in the metrics. After a failure, it discards what was received.
func (s *partialSnapshot) finish(err error) {
	m := &s.p.metrics
	m.snapshotsReceiving.With(s.from).Add(-1)
	if err == nil {
		took := time.Since(s.began)
		m.snapshotsReceived.With(s.from).Inc()
		m.snapshotReceiveSeconds.With(s.from).Observe(took.Seconds())
		s.p.o.Logger.Info("received snapshot", "peer-id", s.from, "bytes", s.bytes, "took", took)
		return
	}
	m.snapshotReceiveFailures.With(s.from).Inc()
	if s.writer == nil {
		return
	}
	if err := s.writer.Discard(); err != nil {
		s.p.o.Logger.Warn("cannot remove an unfinished snapshot", "error", err)
	}
}

// snapshotSlot admits one incoming snapshot at a time.
type snapshotSlot struct {
	mu      sync.Mutex
	current *incomingSnapshot
	part    *partialSnapshot // an interrupted snapshot that waits to be resumed
	expiry  *time.Timer      // removes part unless it is resumed in time
	stored  *partialSnapshot // the last complete snapshot; its sender may have missed the response
}

type incomingSnapshot struct {
	term, index uint64
	conn        *connection
	done        chan struct{}
}

// acquire gives the slot to a. An older snapshot in it is aborted, and has
// ended when acquire returns.
func (s *snapshotSlot) acquire(a *incomingSnapshot) error {
	for {
		s.mu.Lock()
		before := s.current
		if s.stored != nil && a.term < s.stored.term {
			s.mu.Unlock()
			return fmt.Errorf("a newer snapshot, of term %d, was received", s.stored.term)
		}
		if s.part != nil && a.term < s.part.term {
			s.mu.Unlock()
			return fmt.Errorf("a newer snapshot, of term %d, is being received", s.part.term)
		}
		if before == nil {
			s.current = a
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		if a.term < before.term || (a.term == before.term && a.index < before.index) {
			return fmt.Errorf("a newer snapshot, of term %d and index %d, is being received", before.term, before.index)
		}
		before.conn.raw.Close()
		<-before.done
	}
}

func (s *snapshotSlot) release(a *incomingSnapshot) {
	s.mu.Lock()
	s.current = nil
	s.mu.Unlock()
	close(a.done)
}

// store records that all of a snapshot was stored. The caller holds the slot.
func (s *snapshotSlot) store(whole *partialSnapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = whole
}

// keep keeps a snapshot whose connection broke for as long as the sender may continue it.
func (s *snapshotSlot) keep(part *partialSnapshot, pause time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.part = part
	s.expiry = time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.part == part {
			s.remove(fmt.Errorf("it was not continued within %v", pause))
		}
	})
}

// take returns the partial snapshot of the given transfer, or nil. A partial snapshot of another transfer is discarded.
func (s *snapshotSlot) take(number uint64) *partialSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	part := s.part
	if part != nil && part.number != number {
		s.remove(errors.New("another one has begun"))
		return nil
	}
	if part != nil {
		s.part = nil
		s.expiry.Stop()
	}
	return part
}

// refuse discards the partial snapshot of the given transfer, which will not be resumed.
func (s *snapshotSlot) refuse(number uint64, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.part != nil && s.part.number == number {
		s.remove(why)
	}
}

// close discards the partial snapshot, if any.
func (s *snapshotSlot) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.part != nil {
		s.remove(errors.New("this member stops"))
	}
}

// remove discards the partial snapshot. The caller holds mu.
func (s *snapshotSlot) remove(why error) {
	part := s.part
	s.part = nil
	s.expiry.Stop()
	part.p.o.Logger.Info("removing an unfinished snapshot", "peer-id", part.from, "bytes", part.bytes, "reason", why)
	part.finish(why)
}
