package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	chunkBytes = 128 << 10

	// unconfirmedMax is how much of a snapshot is kept in memory because the other member has not confirmed it.
	unconfirmedMax = 16 << 20
)

// transfer is one snapshot on its way to a member. Options.WriteSnapshot writes into it, and does not notice
// when the connection breaks: Write then waits for the next connection and continues there.
//
// What was written to a broken connection may not have arrived, so a transfer keeps each chunk until the other
// member has confirmed it.
type transfer struct {
	// Immutable.
	ctx      context.Context
	to       *member
	announce *pb.Message
	number   uint64 // random ID by which the receiver recognizes a resumed transfer

	chunk       []byte         // the chunk being filled
	end         int64          // total size of all earlier chunks
	sum         *xxhash.Digest // checksum of all earlier chunks
	confirmed   int64          // bytes that need not be kept
	unconfirmed [][]byte       // the chunks from confirmed to end
	spare       [][]byte       // buffers of chunks that were confirmed
	compressor  compressor
	filesEnd    int64 // offset of the end of the last write to Files; chunks up to there are sent as they are

	link       *link // nil: not connected
	resumable  bool  // the other member has accepted the transfer, and keeps what it has received
	sendsFiles bool  // the snapshot may contain files; see staging.Transfer
	failure    error // why the transfer has failed

	// Retry state, which is reset when a connection breaks after making progress.
	broken   time.Time
	brokenAt int64 // value of confirmed at that time
	backoff  pause.Backoff
}

func newTransfer(ctx context.Context, to *member, m *pb.Message) *transfer {
	return &transfer{
		ctx: ctx, to: to, number: rand.Uint64() | 1, sum: xxhash.New(), backoff: to.p.o.backoff(),
		announce: &pb.Message{
			Type: m.Type, From: m.From, To: m.To, Term: m.Term,
			Snapshot: &pb.Snapshot{Metadata: m.GetSnapshot().GetMetadata()},
		},
	}
}

// finalError is an error that reconnecting cannot fix.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Write sends data. It returns an error only if the transfer has failed.
func (t *transfer) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		if t.chunk == nil {
			t.chunk = t.emptyChunk()
		}
		fits := min(len(b), chunkBytes-len(t.chunk))
		t.chunk = append(t.chunk, b[:fits]...)
		b = b[fits:]
		if len(t.chunk) == chunkBytes {
			t.cutChunk()
			if err := t.connected(t.sendChunks); err != nil {
				return 0, err
			}
		}
	}
	return n, nil
}

// Files implements staging.Transfer.
func (t *transfer) Files() io.Writer {
	if !t.sendsFiles {
		return nil
	}
	return fileWriter{t}
}

// fileWriter writes data that is already compressed.
type fileWriter struct{ t *transfer }

func (w fileWriter) Write(b []byte) (int, error) {
	w.t.filesEnd = w.t.end + int64(len(w.t.chunk)+len(b))
	return w.t.Write(b)
}

// emptyChunk returns a buffer for the next chunk.
func (t *transfer) emptyChunk() []byte {
	last := len(t.spare) - 1
	if last < 0 {
		return make([]byte, 0, chunkBytes)
	}
	chunk := t.spare[last]
	t.spare = t.spare[:last]
	return chunk[:0]
}

// cutChunk ends the chunk that is being filled. Only the last one is shorter than chunkBytes.
func (t *transfer) cutChunk() {
	if len(t.chunk) == 0 {
		return
	}
	t.sum.Write(t.chunk)
	t.end += int64(len(t.chunk))
	t.unconfirmed = append(t.unconfirmed, t.chunk)
	t.chunk = nil
}

// finish sends what is left, and the metadata of the snapshot. It returns when the other member has stored it.
func (t *transfer) finish(metadata *pb.SnapshotMetadata) error {
	t.cutChunk()
	encoded, err := proto.Marshal(metadata)
	if err != nil {
		return failure("encode snapshot metadata", err)
	}
	end := binary.BigEndian.AppendUint64(nil, uint64(t.end))
	end = append(binary.BigEndian.AppendUint64(end, t.sum.Sum64()), encoded...)
	return t.connected(func(l *link) error {
		if err := t.sendChunks(l); err != nil {
			return err
		}
		if err := l.conn.writeFrame(frameSnapshotEnd, end); err != nil {
			return err
		}
		select {
		case <-l.taken:
			return nil
		case <-l.ctx.Done():
			return context.Cause(l.ctx)
		}
	})
}

// connected calls f with a connection, and again with the next one if it breaks.
func (t *transfer) connected(f func(*link) error) error {
	for t.failure == nil {
		err := t.connect()
		if err == nil {
			err = f(t.link)
		}
		if err == nil {
			return nil
		}
		t.failure = t.pause(err)
	}
	return t.failure
}

// connect opens a connection if there is none, and finds out where to continue.
func (t *transfer) connect() error {
	if t.link != nil {
		return nil
	}
	conn, err := t.to.connect(t.ctx, Snapshot)
	if err != nil {
		return err
	}
	l := openLink(t.ctx, conn)
	t.link = l
	if t.sendsFiles && !conn.hello.acceptsFiles {
		return finalError{errors.New("peer: the other member no longer accepts files in snapshots")}
	}
	t.sendsFiles = conn.hello.acceptsFiles
	t.announce.Context = binary.BigEndian.AppendUint64(nil, t.number)
	header, err := proto.Marshal(t.announce)
	if err != nil {
		return finalError{failure("encode snapshot message", err)}
	}
	if err := conn.writeFrame(frameSnapshot, header); err != nil {
		return err
	}
	if err := t.awaitConfirmation(l); err != nil {
		return err
	}
	if l.sent = t.confirmed; t.resumable {
		t.to.p.o.Logger.Info("continuing to send a snapshot", "peer-id", hex(t.to.id), "bytes", t.confirmed)
	}
	t.resumable = true
	return nil
}

// sendChunks sends what was not sent over this connection, and waits while too much of it is unconfirmed.
func (t *transfer) sendChunks(l *link) error {
	for l.sent < t.end {
		if l.ctx.Err() != nil {
			return context.Cause(l.ctx)
		}
		chunk := t.unconfirmed[(l.sent-t.confirmed)/chunkBytes]
		kind, payload := frameChunk, chunk
		if isFile := l.sent+int64(len(chunk)) <= t.filesEnd; !isFile {
			kind, payload = t.compressor.frame(chunk)
		}
		if err := l.conn.writeFrame(kind, payload); err != nil {
			return err
		}
		l.sent += int64(len(chunk))
		l.pace(len(payload))
	}
	for len(l.confirmed) > 0 || t.end-t.confirmed > unconfirmedMax {
		if err := t.awaitConfirmation(l); err != nil {
			return err
		}
	}
	return nil
}

// awaitConfirmation waits until the other member says how much it has received.
func (t *transfer) awaitConfirmation(l *link) error {
	select {
	case <-l.confirmed:
		return t.confirm(l.received.Load())
	case <-l.ctx.Done():
		return context.Cause(l.ctx)
	}
}

// confirm releases the chunks before an offset, which the other member has received.
func (t *transfer) confirm(offset int64) error {
	for len(t.unconfirmed) > 0 && t.confirmed+int64(len(t.unconfirmed[0])) <= offset {
		t.confirmed += int64(len(t.unconfirmed[0]))
		t.spare = append(t.spare, t.unconfirmed[0])
		t.unconfirmed = t.unconfirmed[1:]
	}
	if offset != t.confirmed {
		return finalError{fmt.Errorf("peer: the other member has %d bytes of the snapshot now, but it had %d: the transfer restarts", offset, t.confirmed)}
	}
	return nil
}

// pause closes the connection after an error, and waits before the next one. It returns an error if the
// transfer cannot be continued.
func (t *transfer) pause(err error) error {
	l, o := t.link, &t.to.p.o
	if errors.As(err, new(finalError)) {
		return err // close tells the other member
	}
	if t.link = nil; l != nil {
		err = l.close(err)
	}
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	if !t.resumable || errors.As(err, new(finalError)) {
		return err
	}
	if t.broken.IsZero() || t.confirmed > t.brokenAt {
		t.broken, t.brokenAt = time.Now(), t.confirmed
		t.backoff.Reset()
		o.Logger.Warn("lost the connection while sending a snapshot, which continues on the next one", "peer-id", hex(t.to.id), "error", err)
	}
	if leader := o.Leader(); leader != 0 && leader != o.ID {
		return fmt.Errorf("peer: the snapshot is not continued, because %s leads now: %w", hex(leader), err)
	}
	if time.Since(t.broken) > o.SnapshotPause {
		return fmt.Errorf("peer: the snapshot could not be resumed within %v and restarts: %w", o.SnapshotPause, err)
	}
	pause.For(t.ctx, o.jitter(t.backoff.Next()))
	return nil
}

// close ends the transfer. If it has failed, the other member need not keep what it has received.
func (t *transfer) close(err error) {
	if t.link == nil {
		return
	}
	if err != nil && t.resumable && t.link.ctx.Err() == nil {
		t.link.conn.bye(&Refused{Text: err.Error()})
	}
	t.link.close(err)
}

// link is one connection of a transfer.
type link struct {
	conn    *connection
	ctx     context.Context // ends with the connection; the cause says why
	end     context.CancelCauseFunc
	stop    func() bool // stops ctx from closing conn
	running sync.WaitGroup

	taken     chan struct{} // closed when the other member has stored the snapshot
	confirmed chan struct{} // capacity 1: received has changed
	received  atomic.Int64  // bytes of the snapshot that the other member has

	// Owned by the transfer.
	sent  int64 // offset up to which data was sent, on this or an earlier connection
	began time.Time
	paced int64 // bytes sent on this connection
}

func openLink(ctx context.Context, conn *connection) *link {
	l := &link{conn: conn, taken: make(chan struct{}), confirmed: make(chan struct{}, 1), began: time.Now()}
	l.ctx, l.end = context.WithCancelCause(ctx)
	l.running.Go(func() {
		if err := l.read(); err != nil {
			l.end(err)
		}
	})
	l.running.Go(l.ping)
	l.stop = context.AfterFunc(l.ctx, func() { conn.raw.Close() })
	return l
}

// close closes the connection because of err. It returns the link's first error, which may precede err: the other
// member's reason is more informative than a failed write.
func (l *link) close(err error) error {
	l.stop()
	l.end(err)
	l.conn.raw.Close()
	l.running.Wait()
	return context.Cause(l.ctx)
}

// read receives what the other member says about the snapshot, until it has stored it.
func (l *link) read() error {
	for {
		t, payload, err := l.conn.in.next()
		if err != nil {
			return failure("read", closedByPeer(err))
		}
		switch t {
		case framePong, frameAlive:
		case frameBye:
			return parseBye(payload)
		case frameSnapshotPart:
			if len(payload) != 8 {
				return unexpectedFrame(t)
			}
			l.received.Store(int64(binary.BigEndian.Uint64(payload)))
			select {
			case l.confirmed <- struct{}{}:
			default: // already notified
			}
		case frameSnapshotTaken:
			if len(payload) > 0 {
				return finalError{fmt.Errorf("peer: the other member: %s", payload)}
			}
			close(l.taken)
			return nil
		default:
			return unexpectedFrame(t)
		}
	}
}

// ping keeps the connection alive while no data is sent.
func (l *link) ping() {
	ticker := time.NewTicker(l.conn.p.o.PingInterval)
	defer ticker.Stop()
	for {
		select {
		case <-l.ctx.Done():
			return
		case now := <-ticker.C:
			if l.conn.write(func(w *frameWriter) { l.conn.ping(w, now) }) != nil {
				return // the connection is broken, which read reports
			}
		}
	}
}

// pace waits as long as Options.SnapshotRate demands after n more bytes.
func (l *link) pace(n int) {
	l.paced += int64(n)
	rate := l.conn.p.o.SnapshotRate
	if rate <= 0 {
		return
	}
	due := time.Duration(float64(l.paced) / float64(rate) * float64(time.Second))
	if ahead := due - time.Since(l.began); ahead > 0 {
		pause.For(l.ctx, ahead)
	}
}
