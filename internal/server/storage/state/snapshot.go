package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/timeline"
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
//
// In a staging.Transfer, a file of the table may take the place of its rows. It is a series of rows with an empty key,
// whose values are its pieces. An empty piece ends it. Such a snapshot is never stored.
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

// Write writes the snapshot. It needs memory for one frame and, if w leads to another member, for one file of the table.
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
	row := func(key, value []byte) bool {
		if s.ForWitness && !isWitnessRow(key) {
			return true
		}
		failed = f.addRow(key, value)
		return failed == nil
	}
	var err error
	source, hasFiles := s.rows.(table.FileSource)
	if transfer, ok := w.(staging.Transfer); ok && hasFiles && transfer.Files() != nil {
		err = source.ScanFiles([]byte{table.Meta}, end, row, func(content []byte) bool {
			failed = f.addFile(transfer, content)
			return failed == nil
		})
	} else {
		err = s.rows.Scan([]byte{table.Meta}, end, row)
	}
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

func (f *frameWriter) addRow(key, value []byte) error {
	f.payload = binary.AppendUvarint(f.payload, uint64(len(key)))
	f.payload = append(f.payload, key...)
	f.payload = binary.AppendUvarint(f.payload, uint64(len(value)))
	f.payload = append(f.payload, value...)
	if len(f.payload) < frameBytes {
		return nil
	}
	return f.flush()
}

func (f *frameWriter) addFile(to staging.Transfer, content []byte) error {
	f.w = to.Files()
	defer func() { f.w = to }()
	for piece := range slices.Chunk(content, frameBytes) {
		if err := f.addRow(nil, piece); err != nil {
			return err
		}
	}
	return f.addRow(nil, nil)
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

var errSnapshot = errors.New("damaged snapshot")

// snapshotParser verifies and decodes a snapshot that is written to it in pieces of any size. It keeps its state between
// the writes, so a transfer that pauses needs no goroutine. Bytes after the last frame are ignored.
type snapshotParser struct {
	identity func(encoded []byte) error // called first
	row      func(key, value []byte)    // the bytes are valid until it returns
	endFrame func() error               // called after the rows of each frame
	files    table.FileBatch            // nil: a file is an error

	number  uint64 // of the current frame
	frame   []byte // what has arrived of that frame, including its head
	lastKey []byte
	inFile  bool // a file has begun and not ended
	ended   bool
}

// Write must not be called again after an error.
func (p *snapshotParser) Write(b []byte) (int, error) {
	rest := b
	for len(rest) > 0 && !p.ended {
		// The buffer grows only with the bytes that arrive, whatever length the head announces.
		n := min(int64(len(rest)), p.missing())
		p.frame, rest = append(p.frame, rest[:n]...), rest[n:]
		if err := p.advance(); err != nil {
			return len(b) - len(rest), fmt.Errorf("frame %d: %w", p.number, err)
		}
	}
	return len(b), nil
}

// missing returns how many bytes complete the head of the current frame or, after that, its payload.
func (p *snapshotParser) missing() int64 {
	size := int64(frameHeadBytes)
	if len(p.frame) >= frameHeadBytes {
		size += int64(binary.BigEndian.Uint32(p.frame))
	}
	return size - int64(len(p.frame))
}

// advance processes the head or the payload of the current frame, if its last byte has just arrived.
func (p *snapshotParser) advance() error {
	if len(p.frame) < frameHeadBytes {
		return nil
	}
	head, payload := [frameHeadBytes]byte(p.frame), p.frame[frameHeadBytes:]
	length, crc := binary.BigEndian.Uint32(head[0:]), binary.BigEndian.Uint32(head[4:])
	if len(payload) == 0 {
		var want [frameHeadBytes]byte
		frameHead(&want, p.number, int(length), crc)
		if head != want {
			return errSnapshot
		}
	}
	if p.missing() > 0 {
		return nil
	}
	if crc32.Checksum(payload, castagnoli) != crc {
		return errSnapshot
	}
	if err := p.parsePayload(payload); err != nil {
		return err
	}
	p.number, p.frame = p.number+1, p.frame[:0]
	return nil
}

func (p *snapshotParser) parsePayload(payload []byte) error {
	if p.number == 0 {
		encoded, ok := bytes.CutPrefix(payload, []byte(snapshotMagic))
		if !ok {
			return fmt.Errorf("not a snapshot: %w", errSnapshot)
		}
		p.lastKey = []byte{table.Meta - 1, 0xff}
		return p.identity(encoded)
	}
	if len(payload) == 0 {
		if p.inFile {
			return fmt.Errorf("unfinished file: %w", errSnapshot)
		}
		p.ended = true
		return nil
	}
	for len(payload) > 0 {
		key, keySize := cutBytes(payload)
		value, valueSize := cutBytes(payload[keySize:])
		err := errSnapshot
		if keySize > 0 && valueSize > 0 {
			err = p.addRow(key, value)
		}
		if err != nil {
			return fmt.Errorf("row after %x: %w", p.lastKey, err)
		}
		payload = payload[keySize+valueSize:]
	}
	return p.endFrame()
}

// addRow passes on a row or a piece of a file.
func (p *snapshotParser) addRow(key, value []byte) error {
	switch isPiece := len(key) == 0 && p.files != nil; {
	case isPiece && len(value) > 0:
		p.inFile = true
		return p.files.WriteFile(value)
	case isPiece && p.inFile:
		p.inFile = false
		return p.files.EndFile()
	case p.inFile || bytes.Compare(p.lastKey, key) >= 0:
		return errSnapshot
	}
	p.lastKey = append(p.lastKey[:0], key...)
	p.row(key, value)
	return nil
}

// checkEnded returns an error unless the last frame has arrived.
func (p *snapshotParser) checkEnded() error {
	if !p.ended {
		return fmt.Errorf("frame %d, after %d bytes: %w", p.number, len(p.frame), io.ErrUnexpectedEOF)
	}
	return nil
}

// readAll parses a whole snapshot.
func (p *snapshotParser) readAll(r io.Reader) error {
	for buf := make([]byte, 64<<10); ; {
		n, readErr := r.Read(buf)
		if _, err := p.Write(buf[:n]); err != nil {
			return err
		}
		if p.ended || errors.Is(readErr, io.EOF) {
			return p.checkEnded()
		}
		if readErr != nil {
			return fmt.Errorf("frame %d: %w", p.number, readErr)
		}
	}
}

// Restore replaces the state by that of a snapshot, which must be newer. It first
// writes the snapshot into a second table, verifies it and makes it durable. After a
// crash or an error the state machine has either the old state or the new one. Old views can
// still read what is in memory.
func (m *Machine) Restore(r io.Reader) error {
	if m.broken != nil {
		return m.broken
	}
	w, err := m.newSnapshotWriter()
	if err != nil {
		return fmt.Errorf("state: restore: %w", err)
	}
	var next *View
	if err = w.readAll(r); err == nil {
		err = w.complete()
	}
	if err == nil {
		next, err = m.loadStage(w.stage)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("state: restore: %w", err), w.discard())
	}
	return m.install(w.stage, next)
}

// loadStage returns the view of a complete stage, which must be newer than the state.
func (m *Machine) loadStage(stage table.Stage) (*View, error) {
	old := m.View()
	next, err := m.load(stage)
	if err != nil {
		return nil, err
	}
	if next.Index <= old.Index {
		return nil, fmt.Errorf("the snapshot is of index %d, which is not above %d", next.Index, old.Index)
	}
	return next, nil
}

// install replaces the table by a stage, and publishes its view.
func (m *Machine) install(stage table.Stage, next *View) error {
	old := m.View()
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

// CheckSnapshot verifies a snapshot without restoring it, and returns its index and
// term. It returns an error if the snapshot is damaged or belongs to another cluster.
func (m *Machine) CheckSnapshot(r io.Reader) (Index, Term, error) {
	var at appliedPosition
	var err error
	row := func(key, value []byte) {
		if bytes.Equal(key, positionKey) {
			at, err = parsePosition(value)
		}
	}
	p := snapshotParser{identity: m.checkIdentity, row: row, endFrame: func() error { return err }}
	readErr := p.readAll(r)
	return at.index, at.term, readErr
}

// checkIdentity returns an error if a snapshot belongs to another cluster.
func (m *Machine) checkIdentity(encoded []byte) error {
	if len(encoded) == 0 {
		return nil // written by a state machine that was never bootstrapped
	}
	id, err := parseIdentity(encoded)
	if err != nil {
		return err
	}
	for _, own := range []ClusterID{m.View().Cluster, m.options.Cluster} {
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
