package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/state/internal/auth"
	"github.com/kvorum/kvorum/state/internal/lease"
	"github.com/kvorum/kvorum/state/internal/mvcc"
	"github.com/kvorum/kvorum/state/internal/table"
	"github.com/kvorum/kvorum/state/internal/timeline"
)

// A snapshot contains the replicated rows of a table in order. It is a sequence of
// frames:
//
//	length 4 | CRC of the payload 4 | CRC of frame number 8, length and CRC 4 | payload
//
// Numbers are big endian, CRCs are CRC-32C. The second CRC is verified before the
// length is used. Since it covers the number of the frame, it also detects frames that
// are missing, repeated or out of order.
//
// The first payload is snapshotMagic and the identity of the table. The following ones
// contain rows: length of the key uvarint | key | length of the value uvarint | value.
// The last payload is empty.
const (
	frameHeadBytes = 12
	frameBytes     = 256 << 10 // a frame ends with the row that reaches this size
	snapshotMagic  = "kvorum snapshot\n"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Snapshot is the state after one entry. Apply can continue while it is written. It
// must be closed.
type Snapshot struct {
	Index         Index
	Term          Term
	Configuration []byte // see Entry.Configuration

	Revision  Revision
	Compacted Revision // -1 before the first compaction
	Swept     Revision // compacted revision up to which versions have been removed

	Lineage lineage.Lineage // see View.Lineage
	Format  uint32          // see View.Format

	// ForWitness makes Write leave out what a witness does not need.
	ForWitness bool

	rows table.Snapshot
	id   []byte
}

// Snapshot returns a snapshot of the current state.
func (m *Machine) Snapshot() (*Snapshot, error) {
	rows, err := m.View().core.table.Snapshot()
	if err != nil {
		return nil, fmt.Errorf("state: snapshot: %w", err)
	}
	s := &Snapshot{rows: rows}
	if err := s.read(); err != nil {
		return nil, fmt.Errorf("state: snapshot: %w", errors.Join(err, s.rows.Close()))
	}
	return s, nil
}

// Pace makes each later scan get a function from steps, and call it with the size of each row. That function may block.
func (s *Snapshot) Pace(steps func() func(bytes int)) { s.rows = pacedRows{s.rows, steps} }

type pacedRows struct {
	table.Snapshot
	steps func() func(bytes int)
}

func (r pacedRows) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	step := r.steps()
	return r.Snapshot.Scan(from, to, func(key, value []byte) bool {
		step(len(key) + len(value))
		return visit(key, value)
	})
}

func (s *Snapshot) read() error {
	// The position is read from the snapshot of the table, so it matches the rows. The
	// state machine's view may already be newer.
	encoded, found, err := s.rows.Get(positionKey)
	if err != nil {
		return err
	}
	if !found {
		return errors.New("nothing was applied yet")
	}
	at, err := parsePosition(encoded)
	if err != nil {
		return err
	}
	s.Index, s.Term, s.Revision, s.Compacted = at.index, at.term, at.revision, at.compacted
	if s.Swept, err = mvcc.Swept(s.rows); err != nil {
		return err
	}
	if s.Configuration, _, err = s.rows.Get(configurationKey); err != nil {
		return err
	}
	if encoded, found, err = s.rows.Get(lineageKey); err == nil && found {
		s.Lineage, _, err = parseLineage(encoded)
	}
	if err != nil {
		return err
	}
	if s.id, found, err = s.rows.Get(identityKey); err != nil || !found { // a Loader writes it last
		return err
	}
	id, err := parseIdentity(s.id)
	s.Format = id.format
	return err
}

// Runs is View.Runs at the position of the snapshot.
func (s *Snapshot) Runs() ([]Run, error) {
	encoded, _, err := s.rows.Get(runsKey)
	if err != nil {
		return nil, err
	}
	return parseRuns(encoded)
}

// Records calls visit for the history of all keys, in order, until it returns false. It
// includes changes above Swept that are compacted. A record is valid until visit returns.
func (s *Snapshot) Records(visit func(*Record) bool) error { return s.Changes(0, visit) }

// Changes is Records for the history after a revision.
func (s *Snapshot) Changes(after Revision, visit func(*Record) bool) error {
	return mvcc.Records(s.rows, after, visit)
}

// Leases calls visit for the leases, in the order of their ids, until it returns false.
func (s *Snapshot) Leases(visit func(Lease) bool) error { return lease.Scan(s.rows, visit) }

// Lease returns a lease, if it exists.
func (s *Snapshot) Lease(id LeaseID) (l Lease, exists bool, err error) { return lease.Read(s.rows, id) }

// Users returns the users and roles.
func (s *Snapshot) Users() (*Users, error) { return auth.Load(s.rows) }

// Times calls visit for the times of the revisions after one, in order, until it returns false. All revisions up to
// until, and after the previous call's until, were made shortly before a time in milliseconds since 1970, or at an
// unknown one if it is 0. The last revisions may have no time yet.
func (s *Snapshot) Times(after Revision, visit func(until Revision, time int64) bool) error {
	return timeline.Times(s.rows, after, visit)
}

// Authors calls visit for the authors of the revisions after one, in order, until it returns false. An author has made the
// revisions from since on, up to the next author.
func (s *Snapshot) Authors(after Revision, visit func(since Revision, a Author) bool) error {
	set, err := timeline.Load(s.rows)
	if err != nil {
		return err
	}
	return set.Authors(s.rows, after, visit)
}

// Close releases the snapshot.
func (s *Snapshot) Close() error { return s.rows.Close() }

// WriteSnapshot writes a snapshot of the current state and returns its index.
func (m *Machine) WriteSnapshot(w io.Writer) (Index, error) {
	s, err := m.Snapshot()
	if err != nil {
		return 0, err
	}
	if err := errors.Join(s.Write(w), s.Close()); err != nil {
		return 0, err
	}
	return s.Index, nil
}

// Write writes the snapshot. It needs memory for one frame.
func (s *Snapshot) Write(w io.Writer) error {
	if err := s.write(w); err != nil {
		return fmt.Errorf("state: write snapshot: %w", err)
	}
	return nil
}

func (s *Snapshot) write(w io.Writer) error {
	f := frameWriter{w: w}
	f.payload = append(f.payload, snapshotMagic...)
	f.payload = append(f.payload, s.id...)
	if err := f.flush(); err != nil {
		return err
	}
	var failed error
	end := []byte{0xff}
	if s.ForWitness {
		end = []byte{table.Members + 1}
	}
	err := s.rows.Scan([]byte{table.Meta}, end, func(key, value []byte) bool {
		if s.ForWitness && !isWitnessRow(key) {
			return true
		}
		f.payload = binary.AppendUvarint(f.payload, uint64(len(key)))
		f.payload = append(f.payload, key...)
		f.payload = binary.AppendUvarint(f.payload, uint64(len(value)))
		f.payload = append(f.payload, value...)
		if len(f.payload) >= frameBytes {
			failed = f.flush()
		}
		return failed == nil
	})
	if err = errors.Join(err, failed); err != nil {
		return err
	}
	if len(f.payload) > 0 {
		if err := f.flush(); err != nil {
			return err
		}
	}
	return f.flush() // the empty frame at the end
}

type frameWriter struct {
	w       io.Writer
	number  uint64
	payload []byte
}

// flush writes the payload as a frame.
func (f *frameWriter) flush() error {
	var head [frameHeadBytes]byte
	frameHead(&head, f.number, len(f.payload), crc32.Checksum(f.payload, castagnoli))
	f.number++
	if _, err := f.w.Write(head[:]); err != nil {
		return err
	}
	if _, err := f.w.Write(f.payload); err != nil {
		return err
	}
	f.payload = f.payload[:0]
	return nil
}

func frameHead(head *[frameHeadBytes]byte, number uint64, length int, crc uint32) {
	binary.BigEndian.PutUint32(head[0:], uint32(length))
	binary.BigEndian.PutUint32(head[4:], crc)
	var n [8]byte
	binary.BigEndian.PutUint64(n[:], number)
	c := crc32.Update(crc32.Checksum(n[:], castagnoli), castagnoli, head[:8])
	binary.BigEndian.PutUint32(head[8:], c)
}

type frameReader struct {
	r       io.Reader
	number  uint64
	payload bytes.Buffer
}

var errSnapshot = errors.New("damaged snapshot")

// next returns the payload of the next frame. It is valid until the next call.
func (f *frameReader) next() ([]byte, error) {
	var head, want [frameHeadBytes]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		return nil, fmt.Errorf("frame %d: %w", f.number, unexpectedEOF(err))
	}
	length, crc := binary.BigEndian.Uint32(head[0:]), binary.BigEndian.Uint32(head[4:])
	frameHead(&want, f.number, int(length), crc)
	if head != want {
		return nil, fmt.Errorf("frame %d: %w", f.number, errSnapshot)
	}
	f.payload.Reset()
	if n, err := io.CopyN(&f.payload, f.r, int64(length)); err != nil {
		return nil, fmt.Errorf("frame %d, after %d bytes: %w", f.number, n, unexpectedEOF(err))
	}
	if crc32.Checksum(f.payload.Bytes(), castagnoli) != crc {
		return nil, fmt.Errorf("frame %d: %w", f.number, errSnapshot)
	}
	f.number++
	return f.payload.Bytes(), nil
}

// unexpectedEOF replaces io.EOF: a snapshot ends with an empty frame and not before.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// Restore replaces the state by that of a snapshot, which must be newer. It first
// writes the snapshot into a second table, verifies it and makes it durable. After a
// crash or an error the state machine has either the old state or the new one. Old views can
// still read what is in memory.
func (m *Machine) Restore(r io.Reader) error {
	if m.broken != nil {
		return m.broken
	}
	old := m.View()
	stage, err := old.core.table.Stage()
	if err != nil {
		return fmt.Errorf("state: restore: %w", err)
	}
	next, err := m.stage(stage, r, old)
	if err != nil {
		return errors.Join(fmt.Errorf("state: restore: %w", err), stage.Discard())
	}

	m.sweeping.Lock()
	defer m.sweeping.Unlock()
	if err := stage.Install(); err != nil {
		m.broken = fmt.Errorf("state: restore: %w", err) // only Open can find out which table is current
		return m.broken
	}
	m.durable.Store(uint64(next.Index))
	m.view.Store(next)
	close(old.usersChanged)
	if err := old.core.table.Close(); err != nil {
		return fmt.Errorf("state: restore: close the old table: %w", err)
	}
	return nil
}

// stage writes a snapshot into a second table and returns its view.
func (m *Machine) stage(stage table.Stage, r io.Reader, old *View) (*View, error) {
	batch := stage.BulkBatch()
	defer batch.Close()
	// The position is written last. A disk that loses the end of Pebble's manifest leaves only the first rows, and those
	// must not pass for a complete state.
	var positionRow []byte
	set := func(key, value []byte) {
		if bytes.Equal(key, positionKey) {
			positionRow = bytes.Clone(value)
		} else if !m.options.Witness || isWitnessRow(key) {
			batch.Set(key, value)
		}
	}
	commitLarge := func() error {
		if batch.Bytes() < frameBytes {
			return nil
		}
		return batch.Commit()
	}
	if err := m.readRows(r, old, set, commitLarge); err != nil {
		return nil, err
	}
	if positionRow != nil {
		batch.Set(positionKey, positionRow)
	}
	if err := batch.Commit(); err != nil {
		return nil, err
	}
	if m.member != 0 {
		if err := m.writeMember(stage.Batch()); err != nil {
			return nil, err
		}
	}
	next, err := m.load(stage) // makes the rows durable, so it comes after the last of them
	if err != nil {
		return nil, err
	}
	if next.Index <= old.Index {
		return nil, fmt.Errorf("the snapshot is of index %d, which is not above %d", next.Index, old.Index)
	}
	return next, nil
}

// CheckSnapshot verifies a snapshot without restoring it, and returns its index and
// term. It returns an error if the snapshot is damaged or belongs to another cluster.
// This has to be known before raft accepts the snapshot: afterwards, a member that
// cannot restore it cannot continue.
func (m *Machine) CheckSnapshot(r io.Reader) (Index, Term, error) {
	var at position
	var err error
	row := func(key, value []byte) {
		if bytes.Equal(key, positionKey) {
			at, err = parsePosition(value)
		}
	}
	readErr := m.readRows(r, m.View(), row, func() error { return err })
	return at.index, at.term, readErr
}

// readRows reads a snapshot. It calls row for each row, and frame after the rows of
// each frame.
func (m *Machine) readRows(r io.Reader, old *View, row func(key, value []byte), frame func() error) error {
	f := frameReader{r: bufio.NewReaderSize(r, 64<<10)}
	payload, err := f.next()
	if err != nil {
		return err
	}
	encoded, ok := bytes.CutPrefix(payload, []byte(snapshotMagic))
	if !ok {
		return fmt.Errorf("not a snapshot: %w", errSnapshot)
	}
	if err := m.checkIdentity(encoded, old); err != nil {
		return err
	}
	last := []byte{table.Meta - 1, 0xff}
	for {
		payload, err := f.next()
		if err != nil || len(payload) == 0 {
			return err
		}
		for len(payload) > 0 {
			key, n := cutBytes(payload)
			if n == 0 || bytes.Compare(last, key) >= 0 {
				return fmt.Errorf("row after %x: %w", last, errSnapshot)
			}
			last = append(last[:0], key...)
			payload = payload[n:]
			value, n := cutBytes(payload)
			if n == 0 {
				return fmt.Errorf("row after %x: %w", last, errSnapshot)
			}
			payload = payload[n:]
			row(key, value)
		}
		if err := frame(); err != nil {
			return err
		}
	}
}

// checkIdentity returns an error if a snapshot belongs to another cluster.
func (m *Machine) checkIdentity(encoded []byte, old *View) error {
	if len(encoded) == 0 {
		return nil // written by a state machine that was never bootstrapped
	}
	id, err := parseIdentity(encoded)
	if err != nil {
		return err
	}
	for _, own := range []ClusterID{old.Cluster, m.options.Cluster} {
		if own != 0 && id.cluster != own {
			return fmt.Errorf("the snapshot belongs to cluster %x, not to %x", id.cluster, own)
		}
	}
	return nil
}

// cutBytes decodes a length and as many bytes from the beginning of b. It returns the
// bytes and the encoded size of both, or 0 if b is too short.
func cutBytes(b []byte) ([]byte, int) {
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return nil, 0
	}
	end := n + int(length)
	return b[n:end], end
}
