package peer

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
)

// ReceiveInto passes each incoming snapshot to a writer from begin. Without it, snapshots are refused. If acceptsFiles is
// set, snapshots may contain files of the sender's table. It must be called before Run.
func (p *Peers) ReceiveInto(begin func() (staging.Writer, error), acceptsFiles bool) {
	p.beginSnapshot, p.acceptsFiles = begin, acceptsFiles
}

// receiveSnapshot receives the snapshot of a connection and answers whether it
// was stored.
func (p *Peers) receiveSnapshot(ctx context.Context, conn *connection) error {
	m, number, err := p.readAnnouncement(conn)
	if err != nil {
		return err
	}
	slot := &p.acceptor.snapshot
	if leader := p.o.Leader(); leader != 0 && leader != conn.id {
		err := fmt.Errorf("this member follows %s", hex(leader))
		slot.refuse(number, err)
		conn.answerSnapshot([]byte(err.Error()))
		return err
	}
	a := &incomingSnapshot{term: m.GetTerm(), index: m.GetSnapshot().GetMetadata().GetIndex(), conn: conn, done: make(chan struct{})}
	if err := slot.acquire(a); err != nil {
		conn.answerSnapshot([]byte(err.Error()))
		return err
	}
	defer slot.release(a)

	if stored := slot.stored; stored != nil && stored.number == number && number != 0 { // already stored, but the response was lost
		if err := stored.confirm(conn); err != nil {
			return err
		}
		conn.answerSnapshot(nil)
		return nil
	}
	part := slot.take(number)
	if part == nil {
		part = p.newPartialSnapshot(m, number)
	}
	broken, err := part.receive(ctx, conn, m)
	if broken && part.number != 0 && ctx.Err() == nil {
		slot.keep(part, p.o.SnapshotPause)
		return err
	}
	part.finish(err)
	switch {
	case err == nil:
		slot.store(part)
		conn.answerSnapshot(nil)
	case !broken:
		conn.answerSnapshot([]byte(err.Error()))
	}
	return err
}

// answerSnapshot sends the result, an empty text for success, and waits for the
// sender to close the connection: closing it here with an unread ping would
// discard the response.
func (c *connection) answerSnapshot(text []byte) {
	if c.writeFrame(frameSnapshotTaken, text) != nil {
		return
	}
	late := time.AfterFunc(c.p.o.ReadTimeout, func() { c.raw.Close() })
	defer late.Stop()
	for {
		if _, _, err := c.in.next(); err != nil {
			return
		}
	}
}

// readAnnouncement reads the message that precedes the data. It also returns the number of the transfer, or 0 if
// the sender cannot continue it on another connection.
func (p *Peers) readAnnouncement(conn *connection) (m *pb.Message, number uint64, err error) {
	for {
		t, payload, err := conn.in.next()
		switch {
		case err != nil:
			return nil, 0, err
		case t == framePing:
			if err := conn.pong(payload); err != nil {
				return nil, 0, err
			}
			continue
		case t != frameSnapshot:
			return nil, 0, unexpectedFrame(t)
		}
		m = new(pb.Message)
		if err := proto.Unmarshal(payload, m); err != nil {
			return nil, 0, failure("decode snapshot message", err)
		}
		if m.GetType() != pb.MsgSnap || m.GetFrom() != conn.id || m.GetTo() != p.o.ID {
			return nil, 0, fmt.Errorf("peer: %s from %s to %s as head of a snapshot of %s: %w",
				m.GetType(), hex(m.GetFrom()), hex(m.GetTo()), hex(conn.id), errFrame)
		}
		if c := m.GetContext(); len(c) == 8 {
			number = binary.BigEndian.Uint64(c)
		}
		m.Context = nil
		return m, number, nil
	}
}

// checkEnd verifies length and checksum of the data, and sets the metadata of m
// to that of the snapshot that was sent.
func checkEnd(payload []byte, bytes int64, sum uint64, m *pb.Message) error {
	if len(payload) < 16 {
		return fmt.Errorf("peer: end of snapshot: %w", errFrame)
	}
	if uint64(bytes) != binary.BigEndian.Uint64(payload) || sum != binary.BigEndian.Uint64(payload[8:]) {
		return fmt.Errorf("peer: the snapshot's %d bytes are not those that were sent: %w", bytes, errFrame)
	}
	meta := new(pb.SnapshotMetadata)
	if err := proto.Unmarshal(payload[16:], meta); err != nil {
		return failure("decode snapshot metadata", err)
	}
	if meta.GetIndex() < m.GetSnapshot().GetMetadata().GetIndex() || meta.GetTerm() == 0 || meta.GetConfState() == nil {
		return fmt.Errorf("peer: the snapshot is of index %d, term %d: %w", meta.GetIndex(), meta.GetTerm(), errFrame)
	}
	m.Snapshot = &pb.Snapshot{Metadata: meta}
	return nil
}

// keepAlive sends alive frames until stop is called. They stand in for the pongs of a receiver that waits for its disk.
func (c *connection) keepAlive() (stop func()) {
	stopped := make(chan struct{})
	var sender sync.WaitGroup
	sender.Go(func() {
		ticker := time.NewTicker(c.p.o.PingInterval)
		defer ticker.Stop()
		for {
			select {
			case <-stopped:
				return
			case <-ticker.C:
				c.writeFrame(frameAlive, nil) // the next read reports a broken connection
			}
		}
	})
	return func() {
		close(stopped)
		sender.Wait()
	}
}
