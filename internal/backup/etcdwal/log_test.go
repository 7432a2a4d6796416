package etcdwal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// writer writes a log as etcd does.
type writer struct {
	files []*bytes.Buffer
	crc   uint32
}

func (w *writer) cut() {
	w.files = append(w.files, new(bytes.Buffer))
	w.frame(message(1, typeChecksum, 2, int(w.crc)))
	w.record(typeMetadata, message(1, 7, 2, 8))
}

func (w *writer) record(kind int, data []byte) {
	w.crc = crc32.Update(w.crc, castagnoli, data)
	w.frame(protowire.AppendBytes(protowire.AppendTag(message(1, kind, 2, int(w.crc)), 3, protowire.BytesType), data))
}

func (w *writer) frame(record []byte) {
	head := uint64(len(record))
	if padding := -len(record) & 7; padding > 0 {
		head |= uint64(0x80|padding) << 56
		record = append(record, make([]byte, padding)...)
	}
	f := w.files[len(w.files)-1]
	f.Write(binary.LittleEndian.AppendUint64(nil, head))
	f.Write(record)
}

func (w *writer) entry(term, index int, data string) {
	w.record(typeEntry, protowire.AppendString(protowire.AppendTag(message(2, term, 3, index), 4, protowire.BytesType), data))
}

func (w *writer) commit(index int) { w.record(typeState, message(1, 2, 2, 7, 3, index)) }

func (w *writer) snapshot(index int) { w.record(typeSnapshot, message(1, index, 2, 2)) }

// message encodes pairs of a field number and a value.
func message(pairs ...int) (b []byte) {
	for i := 0; i < len(pairs); i += 2 {
		b = protowire.AppendTag(b, protowire.Number(pairs[i]), protowire.VarintType)
		b = protowire.AppendVarint(b, uint64(pairs[i+1]))
	}
	return b
}

// dir writes the files, each followed by zeros, to a directory.
func (w *writer) dir(t testing.TB) string {
	dir := t.TempDir()
	for i, f := range w.files {
		name := filepath.Join(dir, fmt.Sprintf("%016x-%016x.wal", i+3, 9))
		if err := os.WriteFile(name, append(f.Bytes(), make([]byte, 2000)...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func ignore(_, _ int64) error { return nil }

// inMemory reads the files without a directory.
func (w *writer) inMemory() (*Log, error) {
	l := new(Log)
	for i, f := range w.files {
		l.files = append(l.files, file{name: fmt.Sprint(i), sequence: uint64(i), size: int64(f.Len()), content: bytes.NewReader(f.Bytes())})
	}
	return l, l.read(ignore)
}

func open(t testing.TB, dir string) (*Log, error) {
	l, err := Open(dir, ignore)
	if err == nil {
		t.Cleanup(l.Close)
	}
	return l, err
}

// entries returns the entries as text: "index/term data".
func entries(t testing.TB, l *Log, after, last uint64) string {
	var all []string
	for e, err := range l.Entries(after, last) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, fmt.Sprintf("%d/%d %s", e.Index, e.Term, e.Data))
	}
	return strings.Join(all, ", ")
}

func TestOpen_ContinuesOverFilesAndReplacesEntries(t *testing.T) {
	w := new(writer)
	w.crc = 12345 // files before these were removed
	w.cut()
	w.snapshot(9)
	w.entry(1, 10, "a")
	w.entry(1, 11, "lost")
	w.entry(1, 12, "lost")
	w.cut()
	w.entry(2, 11, "")
	w.commit(10)
	w.entry(2, 12, strings.Repeat("long", 400))
	w.commit(12)
	w.snapshot(11)
	w.snapshot(13)

	l, err := open(t, w.dir(t))
	if err != nil {
		t.Fatal(err)
	}
	if l.Member != 7 || l.Cluster != 8 || l.Commit != 12 || l.Last() != 12 || l.Snapshot() != 11 || l.Incomplete {
		t.Errorf("got %+v, last %d, snapshot %d", l, l.Last(), l.Snapshot())
	}
	if got, want := entries(t, l, 9, 12), "10/1 a, 11/2 , 12/2 "+strings.Repeat("long", 400); got != want {
		t.Errorf("got %s", got)
	}
	for _, err := range l.Entries(8, 12) {
		if err == nil {
			t.Error("entry 9 is missing without an error")
		}
		break
	}
}

func TestEntriesBeside_OmitsOnlyAppliedWrites(t *testing.T) {
	const put, txn, leaseGrant, v2Put = "\x22\x00", "\x32\x00", "\x42\x00", "\x12\x03PUT\x22\x00"
	w := new(writer)
	w.cut()
	for i, data := range []string{put, v2Put, leaseGrant, "", txn, put} {
		w.entry(1, i+1, data)
	}
	l, err := w.inMemory()
	if err != nil {
		t.Fatal(err)
	}
	var indexes []uint64
	for e, err := range l.EntriesBeside(5, 0, 6) {
		if err != nil {
			t.Fatal(err)
		}
		indexes = append(indexes, e.Index)
	}
	if got, want := fmt.Sprint(indexes), "[2 3 4 6]"; got != want {
		t.Errorf("got the entries %s, want %s", got, want)
	}
}

func TestOpen_SnapshotReplacesEntries(t *testing.T) {
	w := new(writer)
	w.cut()
	w.entry(1, 1, "a")
	w.snapshot(100)
	w.commit(100)
	w.entry(1, 101, "b")
	l, err := open(t, w.dir(t))
	if err != nil {
		t.Fatal(err)
	}
	if got := entries(t, l, 100, 101); got != "101/1 b" || l.Snapshot() != 100 {
		t.Errorf("got %s after snapshot %d", got, l.Snapshot())
	}
}

func TestOpen_IncompleteEnd(t *testing.T) {
	w := new(writer)
	w.cut()
	w.entry(1, 1, "a")
	whole := w.files[0].Len()
	w.entry(1, 2, strings.Repeat("b", 2000))
	all := w.files[0].Bytes()

	for _, size := range []int{whole + 4, whole + 8, whole + 100, whole + 1500, len(all) - 1} {
		w.files[0] = bytes.NewBuffer(all[:size:size])
		dir := w.dir(t)
		name := filepath.Join(dir, "0000000000000003-0000000000000009.wal")
		if err := os.Truncate(name, int64(size)); err != nil {
			t.Fatal(err)
		}
		l, err := open(t, dir)
		if err != nil {
			t.Fatalf("size %d: %v", size, err)
		}
		if l.Last() != 1 || !l.Incomplete {
			t.Errorf("size %d: last entry %d, incomplete %v", size, l.Last(), l.Incomplete)
		}
		if size == whole+4 || size == len(all)-1 {
			continue
		}
		// The file was allocated, and the rest of the record is zero.
		if l, err = open(t, w.dir(t)); err != nil || l.Last() != 1 || !l.Incomplete {
			t.Errorf("size %d, with zeros: %v", size, err)
		}
	}
}

func TestOpen_NamesDamage(t *testing.T) {
	w := new(writer)
	w.cut()
	w.entry(1, 1, "first")
	w.cut()
	w.entry(1, 2, "second")
	w.entry(1, 3, strings.Repeat("third", 300))
	for number, f := range w.files {
		for i := range f.Len() {
			f.Bytes()[i] ^= 0x10
			l, err := w.inMemory()
			f.Bytes()[i] ^= 0x10
			var damage *Damage
			switch {
			case errors.As(err, &damage):
				// The checksum from which the log continues is verified by the next record.
				if damage.File != fmt.Sprint(number) || damage.Offset > max(16, int64(i)) {
					t.Errorf("file %d, byte %d: %v", number, i, err)
				}
			case err != nil:
				t.Errorf("file %d, byte %d: %v", number, i, err)
			case l.Last() != 3 && !l.Incomplete:
				t.Errorf("file %d, byte %d: entries after %d are lost unnoticed", number, i, l.Last())
			}
		}
	}
}

func TestOpen_MissingFile(t *testing.T) {
	w := new(writer)
	w.cut()
	w.entry(1, 1, "a")
	w.cut()
	w.cut()
	dir := w.dir(t)
	if err := os.Remove(filepath.Join(dir, "0000000000000004-0000000000000009.wal")); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, dir); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("got %v", err)
	}
	if _, err := open(t, t.TempDir()); err == nil {
		t.Error("an empty directory is a log")
	}
}

func FuzzOpen(f *testing.F) {
	w := new(writer)
	w.cut()
	w.entry(1, 1, "a")
	w.commit(1)
	w.entry(1, 2, "bcd")
	w.snapshot(1)
	f.Add(w.files[0].Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := (&writer{files: []*bytes.Buffer{bytes.NewBuffer(b)}}).inMemory()
		if err != nil || len(l.entries) == 0 {
			return
		}
		next := l.first
		for e, err := range l.Entries(l.first-1, l.Last()) {
			if err != nil || e.Index != next {
				t.Fatalf("entry %d: %+v, %v", next, e, err)
			}
			next++
		}
	})
}
