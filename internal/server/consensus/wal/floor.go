package wal

import (
	"errors"
	"fmt"
	"io/fs"
)

// floor is the content of Options.FloorFile: a point up to which the log is known to have been synced. FORMAT.md
// defines its bytes.
type floor struct {
	position Position // position of the last synced record
	segment  uint64   // number of the last segment
	size     int64    // size of that segment's file in bytes
}

const floorBytes = 44

// readFloor reads the floor file and raises the option Floor to its position. It ignores a file that
// is missing, damaged or belongs to another log: writes to it are not atomic, and it holds no data.
func (l *Log) readFloor() error {
	if l.o.FloorFile == "" {
		return nil
	}
	var b [floorBytes]byte
	n, err := l.readFile(l.o.FloorFile, b[:])
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if n == len(b) && [16]byte(b[:]) == l.o.Identity && le.Uint32(b[40:]) == checksum(b[:40]) {
		l.floor = floor{Position(le.Uint64(b[16:])), le.Uint64(b[24:]), int64(le.Uint64(b[32:]))}
		l.o.Floor = max(l.o.Floor, l.floor.position)
	}
	return nil
}

// writeFloor stores the end of the log, which must be synced. The file itself need not be synced:
// everything that it ever held remains true.
func (l *Log) writeFloor(sync bool) error {
	if l.o.FloorFile == "" {
		return nil
	}
	if l.floorFile == nil {
		f, err := l.o.FS.OpenReadWrite(l.o.FloorFile, writeCategory)
		if err != nil {
			return fmt.Errorf("wal: open floor file: %w", err)
		}
		l.floorFile = f
	}
	l.floor = floor{l.last.next - 1, l.last.number, l.last.filled}
	b := append(make([]byte, 0, floorBytes), l.o.Identity[:]...)
	for _, n := range []uint64{uint64(l.floor.position), l.floor.segment, uint64(l.floor.size)} {
		b = le.AppendUint64(b, n)
	}
	err := writeAt(l.floorFile, le.AppendUint32(b, checksum(b)), 0)
	if err == nil && sync {
		err = l.floorFile.SyncData()
	}
	if err != nil {
		return fmt.Errorf("wal: write floor file: %w", err)
	}
	return nil
}

// cutOff reports whether the file of a segment has become shorter, and ends within the frame that
// may begin at an offset.
func (f floor) cutOff(h header, data []byte, offset int64) bool {
	if h.number != f.segment || int64(len(data)) >= f.size {
		return false
	}
	rest := data[min(offset, int64(len(data))):]
	frame, _ := parseFrameHeader(rest, h.tag())
	return frameBytes(frame.payload) > int64(len(rest))
}
