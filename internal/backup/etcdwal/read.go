package etcdwal

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// A file is a sequence of frames:
//
//	length and padding 8, little endian | record | padding
//
// The low 56 bits are the length of the record. If the highest bit is set, the lowest three of the top byte are the
// number of bytes that fill up the frame to a multiple of eight. After the last frame there are zeros.
const (
	headBytes   = 8
	sectorBytes = 512 // a disk writes each sector completely or not at all

	// recordBytesMax is far above what etcd can send between members.
	recordBytesMax = 512 << 20
)

// Types of records.
const (
	typeMetadata = 1
	typeEntry    = 2
	typeState    = 3
	typeChecksum = 4
	typeSnapshot = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errIncomplete is the end of a log where a crash has interrupted a write.
var errIncomplete = errors.New("incomplete record")

// scan reads the files in order.
type scan struct {
	log      *Log
	crc      uint32 // running checksum of the data of all records so far
	started  bool   // a checksum record was read
	metadata []byte
	buffer   bytes.Buffer
	progress func(n int64) error
	stopped  error // the error with which progress has aborted the scan
}

func (l *Log) read(progress func(read, total int64) error) error {
	if len(l.files) == 0 {
		return errors.New("the log has no files")
	}
	l.snapshots = map[uint64]uint64{}
	var done, total int64
	for _, f := range l.files {
		total += f.size
	}
	s := &scan{log: l, progress: func(n int64) error { return progress(done+n, total) }}
	for i, f := range l.files {
		if i > 0 && f.sequence != l.files[i-1].sequence+1 {
			return fmt.Errorf("files are missing between %s and %s", l.files[i-1].name, f.name)
		}
		offset, err := s.file(i)
		if errors.Is(err, errIncomplete) && i == len(l.files)-1 {
			l.Incomplete, err = true, nil
		}
		if s.stopped != nil {
			return s.stopped
		}
		if err != nil {
			return &Damage{f.name, offset, err.Error()}
		}
		if cached, ok := f.content.(fileio.CachedFile); ok && i < len(l.files)-1 {
			fileio.EvictPages(cached, 0, f.size) // little of it is read again, and the database needs the memory
		}
		done += f.size
	}
	if s.metadata == nil {
		return &Damage{l.files[0].name, 0, "it contains no member ID"}
	}
	return nil
}

// file reads a file up to its end or an error, and returns the offset there.
func (s *scan) file(number int) (offset int64, err error) {
	f := s.log.files[number]
	in := bufio.NewReaderSize(io.NewSectionReader(f.content, 0, f.size), 256<<10)
	for {
		var head [headBytes]byte
		switch _, err := io.ReadFull(in, head[:]); {
		case errors.Is(err, io.EOF):
			return offset, nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			return offset, errIncomplete
		case err != nil:
			return offset, err
		}
		frame := binary.LittleEndian.Uint64(head[:])
		if frame == 0 {
			return offset, nil
		}
		length, padding := int64(frame&(1<<56-1)), int64(0)
		if frame>>63 != 0 {
			padding = int64(frame >> 56 & 7)
		}
		at := offset + headBytes
		if length > recordBytesMax {
			return offset, fmt.Errorf("a record of %d bytes", length)
		}
		if length > f.size-at-padding {
			return offset, errIncomplete
		}
		s.buffer.Reset()
		if _, err := io.CopyN(&s.buffer, in, length); err != nil {
			return offset, err
		}
		if _, err := in.Discard(int(padding)); err != nil {
			return offset, err
		}
		if err := s.record(s.buffer.Bytes(), number, at); err != nil {
			if errors.Is(err, errRecord) && unwritten(s.buffer.Bytes(), at) {
				err = errIncomplete
			}
			return offset, err
		}
		next := at + length + padding
		if next>>20 != offset>>20 {
			if s.stopped = s.progress(next); s.stopped != nil {
				return offset, s.stopped
			}
		}
		offset = next
	}
}

// unwritten reports whether a record at an offset contains a sector that was never
// written.
func unwritten(record []byte, offset int64) bool {
	for len(record) > 0 {
		n := min(int64(len(record)), sectorBytes-offset%sectorBytes)
		if len(bytes.Trim(record[:n], "\x00")) == 0 {
			return true
		}
		record, offset = record[n:], offset+n
	}
	return false
}

// errRecord reports a record that is malformed or fails its checksum.
var errRecord = errors.New("the checksum does not match")

// record reads a record at an offset of a file.
func (s *scan) record(b []byte, number int, offset int64) error {
	var kind, crc uint64
	var data []byte
	dataAt := int64(0)
	ok := etcdfile.Fields(b, func(f etcdfile.Field) {
		switch f.Number {
		case 1:
			kind = f.Uint
		case 2:
			crc = f.Uint
		case 3:
			data, dataAt = f.Bytes, int64(f.At)
		}
	})
	if !ok {
		return errRecord
	}
	if kind == typeChecksum {
		// The first file may follow others that etcd has removed.
		if s.started && uint32(crc) != s.crc {
			return errRecord
		}
		s.crc, s.started = uint32(crc), true
		return nil
	}
	sum := crc32.Update(s.crc, castagnoli, data)
	if !s.started || sum != uint32(crc) {
		return errRecord
	}
	s.crc = sum

	switch kind {
	case typeMetadata:
		return s.owner(data)
	case typeEntry:
		return s.entry(data, place{file: int32(number), length: uint32(len(data)), offset: offset + dataAt})
	case typeState:
		return numbers(data, map[protowire.Number]*uint64{1: &s.log.Term, 3: &s.log.Commit})
	case typeSnapshot:
		var index, term uint64
		err := numbers(data, map[protowire.Number]*uint64{1: &index, 2: &term})
		s.log.snapshots[index] = term
		return err
	}
	return fmt.Errorf("a record of the unknown type %d", kind)
}

func (s *scan) owner(data []byte) error {
	if s.metadata != nil && !bytes.Equal(data, s.metadata) {
		return errors.New("it belongs to a different member than the previous file")
	}
	s.metadata = append([]byte{}, data...) // not nil, even if it is empty
	return numbers(data, map[protowire.Number]*uint64{1: &s.log.Member, 2: &s.log.Cluster})
}

// entry adds an entry. One whose index was seen before replaces that entry, and all after it are dropped: another
// leader has decided otherwise.
func (s *scan) entry(data []byte, at place) error {
	l := s.log
	e, ok := parseEntry(data)
	if !ok {
		return errors.New("an entry that cannot be read")
	}
	_, followsSnapshot := l.snapshots[e.Index-1]
	switch next := l.lastEntry() + 1; {
	case len(l.entries) == 0 || e.Index < l.first:
		l.first, l.entries = e.Index, l.entries[:0]
	case e.Index <= next:
		l.entries = l.entries[:e.Index-l.first]
	case followsSnapshot:
		l.first, l.entries = e.Index, l.entries[:0] // a snapshot has replaced the entries in between
	default:
		return fmt.Errorf("entry %d follows entry %d", e.Index, next-1)
	}
	at.writes = writesKeys(e)
	l.entries, l.lastTerm = append(l.entries, at), e.Term
	return nil
}

// writesKeys reports whether an entry is a put, a deletion or a transaction of the v3 API. A v2 request has fields with
// the same numbers, but also a method.
func writesKeys(e Entry) bool {
	const v2Method, put, deleteRange, txn = 2, 4, 5, 6
	var v2, writes bool
	valid := etcdfile.Fields(e.Data, func(f etcdfile.Field) {
		v2 = v2 || f.Number == v2Method
		writes = writes || f.Number == put || f.Number == deleteRange || f.Number == txn
	})
	return valid && writes && !v2 && !e.Membership
}

func parseEntry(b []byte) (e Entry, ok bool) {
	var kind uint64
	ok = etcdfile.Fields(b, func(f etcdfile.Field) {
		switch f.Number {
		case 1:
			kind = f.Uint
		case 2:
			e.Term = f.Uint
		case 3:
			e.Index = f.Uint
		case 4:
			e.Data = f.Bytes
		}
	})
	e.Membership = kind != 0
	return e, ok && kind <= 2 && e.Index > 0
}

// numbers reads fields that are numbers.
func numbers(b []byte, into map[protowire.Number]*uint64) error {
	ok := etcdfile.Fields(b, func(f etcdfile.Field) {
		if x := into[f.Number]; x != nil {
			*x = f.Uint
		}
	})
	if !ok {
		return errors.New("a record that cannot be read")
	}
	return nil
}
