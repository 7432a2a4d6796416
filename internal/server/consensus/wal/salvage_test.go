package wal

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const floorTestRecords = 80

func floorTestRecord(at Position) []byte { return fmt.Appendf(nil, "record %0200d", at) }

// syncedLog returns the options of a log of three segments whose process was killed.
func syncedLog(t testing.TB, settle bool) Options {
	t.Helper()
	o := Options{FS: vfs.NewMem(), Dir: "/wal", FloorFile: "/synced", SegmentBytes: 8 << 10}
	l, err := Open(o, nil)
	for at := Position(1); at <= floorTestRecords && err == nil; at++ {
		_, err = l.Append(Record{Type: 1, Data: floorTestRecord(at)})
		err = errors.Join(err, l.Sync())
	}
	if settle && err == nil {
		err = l.Settle()
	}
	if err = errors.Join(err, l.closeFiles()); err != nil {
		t.Fatal(err)
	}
	return o
}

func changeFile(t testing.TB, o Options, name string, change func([]byte) []byte) {
	t.Helper()
	b := change((&Log{o: o}).readAvailable(name))
	f, err := o.FS.Create(name, writeCategory)
	if err == nil {
		_, err = f.Write(b)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func segmentName(number uint64) string { return "/wal/" + fileName(number, segmentSuffix) }

func TestFloorFile_ShowsALostEnd(t *testing.T) {
	for name, c := range map[string]struct {
		settled bool
		damage  func([]byte) []byte
	}{
		"zeroed after the log was idle": {true, func(b []byte) []byte { clear(b[500:]); return b }},
		"truncated while it was busy":   {false, func(b []byte) []byte { return b[:500] }},
	} {
		o := syncedLog(t, c.settled)
		changeFile(t, o, segmentName(3), c.damage)
		ignore := func(Position, Record) error { return nil }
		if _, err := Open(o, ignore); !errors.As(err, new(*Corruption)) {
			t.Errorf("%s: %v", name, err)
		}
		if truncated, err := Salvage(o, func(Position, Record) {}); err != nil || !truncated {
			t.Errorf("%s: Salvage returns %v, %v", name, truncated, err)
		}
		changeFile(t, o, o.FloorFile, func(b []byte) []byte { b[20] ^= 1; return b })
		if _, err := Open(o, ignore); err != nil {
			t.Errorf("%s: a damaged floor file is not ignored: %v", name, err)
		}
	}
}

// Salvage passes only true records. It loses only those that were hit, unless both the header of a
// segment and its first frame were.
func FuzzSalvage(f *testing.F) {
	for segment := range uint8(3) {
		for _, offset := range []uint16{0, 50, 120, 130, 200, 1000, 1999, 7900} {
			f.Add(segment, offset, []byte("garbage"))
		}
	}
	f.Fuzz(func(t *testing.T, segment uint8, offset uint16, garbage []byte) {
		o := syncedLog(t, true)
		garbage = garbage[:min(len(garbage), 8)]
		changeFile(t, o, segmentName(uint64(segment%3+1)), func(b []byte) []byte {
			copy(b[int(offset)%len(b):], garbage)
			return b
		})
		var found []Position
		truncated, err := Salvage(o, func(at Position, r Record) {
			if found = append(found, at); !bytes.Equal(r.Data, floorTestRecord(at)) {
				t.Errorf("position %d has %q", at, r.Data)
			}
		})
		switch {
		case errors.As(err, new(*FormatError)):
		case err != nil || !slices.IsSorted(found):
			t.Errorf("%v, %v", found, err)
		case found[len(found)-1] < floorTestRecords && !truncated:
			t.Errorf("the loss of the end is not reported: %v", found)
		case len(found) < floorTestRecords-2 && (offset%(8<<10) >= headerBytes || offset%(8<<10)+8 <= headerBytes):
			t.Errorf("only these are left: %v", found)
		}
	})
}
