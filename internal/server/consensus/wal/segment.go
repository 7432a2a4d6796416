package wal

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// fillStep is how far a new segment is filled with zeros at a time. fdatasync
// is cheap only if it writes no metadata, that is, for blocks that were written
// before: see "Why segments are filled" in FORMAT.md.
const fillStep = 1 << 20

// pageBytes is the unit to which writes are rounded up, with zeros. If a batch
// ended within a page of a recycled file, the kernel would have to read that
// page from disk first, which costs more than anything but the sync.
const pageBytes = 4096

const writeCategory = vfs.DiskWriteCategory("kvorum-wal")

// writer appends frames to a segment.
type writer struct {
	// Immutable.
	file   vfs.File
	number uint64
	first  Position // position of the segment's first record
	tag    uint64   // written to every frame of the segment; see header.tag

	started int64    // offset of the first batch of Append
	end     int64    // offset of the next frame
	synced  int64    // everything before this offset is durable
	settled int64    // the log itself records that all batches before this offset are durable
	filled  int64    // size of the file; writes before it change no metadata
	zeros   int64    // the zeros from here to filled are in the page cache; 0: none are
	chain   uint32   // checksum of the last frame
	next    Position // position of the next record
}

// frame completes the frame at b[from:], which consists of a reserved header
// and the payload.
func (w *writer) frame(b []byte, from int, kind byte, count int) []byte {
	payload := len(b) - from - frameHeaderBytes
	for len(b)%frameAlign != from%frameAlign {
		b = append(b, 0)
	}
	h := frameHeader{
		tag:     w.tag,
		first:   w.next,
		synced:  w.synced,
		chain:   w.chain,
		payload: payload,
		count:   count,
		kind:    kind,
	}
	w.chain = h.put(b[from:])
	w.next += Position(count)
	return b
}

func (w *writer) sync() error {
	if err := w.file.SyncData(); err != nil {
		return fmt.Errorf("wal: sync segment %d: %w", w.number, err)
	}
	w.synced = w.end
	if w.zeros != 0 {
		// Linux caches one large write as large folios, and a later write of one page then marks a whole folio as
		// dirty: 300 kB instead of 4 kB for each small batch, measured on ext4.
		fileio.EvictPages(w.file, w.zeros, w.filled)
		w.zeros = 0
	}
	return nil
}

// seal marks the segment as followed by another one, and closes it. It may
// overwrite batches that were never known to be synced: the next segment
// repeats them.
func (w *writer) seal() error {
	err := writeAt(w.file, w.frame(reserve(nil), 0, kindSeal, 0), w.end)
	if err == nil {
		err = w.file.SyncData()
	}
	if e := w.file.Close(); err == nil {
		err = e
	}
	if err != nil {
		return fmt.Errorf("wal: seal segment %d: %w", w.number, err)
	}
	return nil
}

// write appends the frame in l.buf to the last segment.
func (l *Log) write() error {
	w := l.last
	began := time.Now()
	size := int64(len(l.buf))
	l.buf = pad(l.buf, w.end)
	if err := writeAt(w.file, l.buf, w.end); err != nil {
		return fmt.Errorf("wal: write segment %d: %w", w.number, err)
	}
	if written := w.end + int64(len(l.buf)); written > w.filled {
		if err := l.fill(written); err != nil {
			return err
		}
	}
	w.end += size
	l.metrics.writeSeconds.Observe(time.Since(began).Seconds())
	l.metrics.writtenBytes.Add(int64(size))
	return nil
}

// step is the result of a system call of the disk thread.
type step struct {
	took time.Duration
	err  error
}

// writeAndSync appends the frame in l.buf to the last segment, and syncs it.
func (l *Log) writeAndSync() error {
	w := l.last
	size := int64(len(l.buf))
	// The disk thread only overwrites. When the file grows, write and Sync also fill it and record its size.
	grows := w.end+size+pageBytes > w.filled || w.zeros != 0 || w.filled != l.floor.size
	if grows || !l.thread.isPrompt() {
		if err := l.write(); err != nil {
			return err
		}
		return l.Sync()
	}
	l.buf = pad(l.buf, w.end)
	write, sync := l.thread.writeAndSync(w.file.Fd(), l.buf, w.end)
	if write.err != nil {
		return fmt.Errorf("wal: write segment %d: %w", w.number, write.err)
	}
	if sync.err != nil {
		return fmt.Errorf("wal: sync segment %d: %w", w.number, sync.err)
	}
	w.end += size
	w.synced = w.end
	l.metrics.writeSeconds.Observe(write.took.Seconds())
	l.metrics.writtenBytes.Add(size)
	l.metrics.syncSeconds.Observe(sync.took.Seconds())
	return nil
}

// pad appends zeros up to the end of the page that b, written at offset, ends
// in.
func pad(b []byte, offset int64) []byte {
	return append(b, make([]byte, -(offset+int64(len(b)))&(pageBytes-1))...)
}

// fill writes zeros at the end of the file, so that the next frames change only
// data.
func (l *Log) fill(from int64) error {
	w := l.last
	to := min((from+fillStep-1)/fillStep*fillStep, l.o.SegmentBytes)
	if to > from {
		if l.zeros == nil {
			l.zeros = make([]byte, fillStep)
		}
		clear(l.zeros) // a vfs.File may have changed them
		if err := writeAt(w.file, l.zeros[:to-from], from); err != nil {
			return fmt.Errorf("wal: fill segment %d: %w", w.number, err)
		}
		w.zeros = from
	}
	size := max(to, from)
	l.size.Add(size - w.filled)
	w.filled = size
	return nil
}

// roll ends the last segment and starts the next.
func (l *Log) roll() error {
	if err := l.last.sync(); err != nil { // the next header declares this segment durable
		return err
	}
	return l.start(nil)
}

// start creates the next segment. The previous one, if any, ends at old.end, which is synced. The tail holds the
// batches after that: they may never have reached the disk, so they are repeated in the new segment.
func (l *Log) start(tail []batch) error {
	old := l.last
	h := header{identity: l.o.Identity, number: 1, first: 1, salt: l.o.Salt(), started: headerBytes}
	if old != nil {
		h.number, h.first = old.number+1, old.next
		h.prevEnd, h.prevChain = old.end, old.chain
	}
	batches := slices.DeleteFunc(tail, func(t batch) bool { return t.count == 0 }) // without marks
	head := l.o.Head()
	for _, t := range batches {
		h.started += frameBytes(len(t.payload))
	}
	if len(head) > 0 {
		h.started += frameBytes(payloadBytes(head))
	}

	w := &writer{number: h.number, first: h.first, tag: h.tag(), next: h.first}
	b := h.append(l.buf[:0])
	w.chain = h.checksum(b)
	for _, t := range batches {
		from := len(b)
		b = w.frame(append(reserve(b), t.payload...), from, kindBatch, t.count)
	}
	if len(head) > 0 {
		from := len(b)
		b = w.frame(appendRecords(reserve(b), head), from, kindBatch, len(head))
	}
	must(int64(len(b)) == h.started, "W5: the header says how much of the segment is durable")
	l.buf = pad(b, 0)

	if err := l.create(w, l.buf); err != nil {
		return err
	}
	w.started, w.end, w.synced, w.settled = h.started, h.started, h.started, h.started
	l.last = w

	// From now on the new segment may hold acknowledged records, so the old one
	// has to state that it exists.
	if old == nil {
		return l.writeFloor(false)
	}
	size := max(old.filled, old.end+frameHeaderBytes)
	l.size.Add(size - old.filled)
	l.segments = append(l.segments, segment{number: old.number, first: old.first, size: size})
	if err := old.seal(); err != nil {
		return err
	}
	return l.writeFloor(false)
}

// create makes the writer's file with the given beginning. The file gets its
// name only when all of that is durable, so a segment with a bad header is
// damaged and not unfinished.
func (l *Log) create(w *writer, beginning []byte) error {
	temporary := l.path(w.number, temporarySuffix)
	if n := len(l.spares); n > 0 {
		s := l.spares[n-1]
		if err := l.o.FS.Rename(l.path(s.number, spareSuffix), temporary); err != nil {
			return fmt.Errorf("wal: reuse segment %d: %w", s.number, err)
		}
		l.spares = l.spares[:n-1]
		w.filled = s.size
	}
	file, err := l.o.FS.OpenReadWrite(temporary, writeCategory)
	if err != nil {
		return fmt.Errorf("wal: create segment %d: %w", w.number, err)
	}
	w.file = file

	err = func() error {
		if err := writeAt(file, beginning, 0); err != nil {
			return fmt.Errorf("wal: write header of segment %d: %w", w.number, err)
		}
		if err := file.Sync(); err != nil {
			return fmt.Errorf("wal: sync header of segment %d: %w", w.number, err)
		}
		if err := l.o.FS.Rename(temporary, l.path(w.number, segmentSuffix)); err != nil {
			return fmt.Errorf("wal: name segment %d: %w", w.number, err)
		}
		if err := l.dir.Sync(); err != nil {
			return fmt.Errorf("wal: sync directory of segment %d: %w", w.number, err)
		}
		return nil
	}()
	if err != nil {
		file.Close()
		return err
	}
	if size := int64(len(beginning)); size > w.filled {
		l.size.Add(size - w.filled)
		w.filled = size
	}
	return nil
}

func writeAt(f vfs.File, b []byte, offset int64) error {
	n, err := f.WriteAt(b, offset)
	if err == nil && n < len(b) {
		err = io.ErrShortWrite
	}
	return err
}
