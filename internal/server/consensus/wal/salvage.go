package wal

import (
	"bytes"
	"errors"
	"io/fs"
	"math"
)

// Salvage passes every record that can still be read to visit, oldest first, and changes nothing.
// Where records are lost, the positions have a gap. It reports whether synced records may also be
// missing after the last one. The data of a record is valid until visit returns.
func Salvage(o Options, visit func(Position, Record)) (truncated bool, err error) {
	l := &Log{o: o.withDefaults()}
	numbers, _, err := l.list()
	if err == nil {
		err = l.readFloor()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	headers := make([]header, len(numbers))
	for i, number := range numbers {
		if headers[i], err = l.salvageHeader(number); err != nil {
			return false, err
		}
	}
	s := salvager{visit: visit, floor: l.floor, truncated: true}
	for i, h := range headers {
		s.truncated = true
		if h.first == 0 {
			continue
		}
		// Later segments repeat or replace the records from their first position on.
		s.limit = math.MaxUint64
		for _, later := range headers[i+1:] {
			if later.first != 0 {
				s.limit = min(s.limit, later.first)
			}
		}
		s.scan(h, l.readAvailable(l.path(h.number, segmentSuffix)))
	}
	return s.truncated || s.next <= l.o.Floor, nil
}

// ReadIdentity returns the identity in the newest segment in o.Dir that has a valid header.
func ReadIdentity(o Options) (identity [16]byte, found bool) {
	l := &Log{o: o.withDefaults()}
	numbers, _, _ := l.list()
	for _, number := range numbers {
		var b [headerBytes]byte
		n, _ := l.readFile(l.path(number, segmentSuffix), b[:])
		if h, version, reason := parseHeader(b[:n]); reason == "" && version == formatVersion {
			identity, found = h.identity, true
		}
	}
	return identity, found
}

// salvageHeader returns the header of a segment. If that is damaged, it derives the tag and the
// first position from the first frame. The result is zero if that is damaged too.
func (l *Log) salvageHeader(number uint64) (header, error) {
	name := l.path(number, segmentSuffix)
	var b [headerBytes + frameHeaderBytes]byte
	n, err := l.readFile(name, b[:])
	if errors.Is(err, fs.ErrPermission) {
		return header{}, err
	}
	h, version, reason := parseHeader(b[:n])
	switch {
	case reason != "":
		frame, _ := parseFrameHeader(b[headerBytes:], le.Uint64(b[headerBytes+8:]))
		return header{number: number, first: frame.first, salt: frame.tag ^ number}, nil
	case version != formatVersion:
		return header{}, &FormatError{File: name, Version: version}
	case h.identity != l.o.Identity || h.number != number:
		return header{}, nil
	}
	return h, nil
}

// readAvailable returns the content of a file, with zeros for the pages that cannot be read.
func (l *Log) readAvailable(name string) []byte {
	f, err := l.o.FS.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil
	}
	data := make([]byte, info.Size())
	for at := 0; at < len(data); at += pageBytes {
		_, _ = f.ReadAt(data[at:min(at+pageBytes, len(data))], int64(at)) // the checksums show what is missing
	}
	return data
}

// salvager finds the valid frames of segments by their tags.
type salvager struct {
	visit     func(Position, Record)
	floor     floor
	next      Position // position after the last record passed to visit
	limit     Position // the records of the current segment end before it
	truncated bool     // the log is known to continue after the last valid frame
}

func (s *salvager) scan(h header, data []byte) {
	tag := le.AppendUint64(nil, h.tag())
	end, synced, sealed := int64(headerBytes), h.started, false
	for at := int64(headerBytes); at+frameHeaderBytes <= int64(len(data)); {
		skip := bytes.Index(data[at+8:], tag)
		if skip < 0 {
			break
		}
		at += int64(skip)
		b := data[at:]
		frame, ok := parseFrameHeader(b, h.tag())
		size := frameBytes(frame.payload)
		synced = max(synced, frame.synced)
		if !ok || size > int64(len(b)) || le.Uint32(b[4:]) != checksum(b[frameHeaderBytes:size]) {
			at++
			continue
		}
		at += size
		sealed = sealed || frame.kind == kindSeal
		if frame.count > 0 || frame.first <= s.next { // otherwise a mark that follows lost records
			end = at
		}
		s.records(frame, b[frameHeaderBytes:][:frame.payload])
	}
	s.truncated = sealed || synced > end || s.floor.cutOff(h, data, end)
}

func (s *salvager) records(frame frameHeader, payload []byte) {
	for at := frame.first; at < s.limit; at++ {
		record, rest, ok := cutRecord(payload)
		if !ok {
			return
		}
		if payload = rest; at >= s.next {
			s.visit(at, record)
			s.next = at + 1
		}
	}
}
