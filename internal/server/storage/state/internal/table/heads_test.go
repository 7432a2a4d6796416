package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// headOf is an Options.Head for values that begin with their number.
func headOf([]byte) int { return 8 }

type headsFixture struct {
	*disk
	fs vfs.FS
}

func openHeads(t *testing.T, fs vfs.FS) *headsFixture {
	t.Helper()
	w, err := Open(Options{FS: fs, Dir: "data", MemtableBytes: 256 << 10, SplitKey: []byte{History}, Head: headOf})
	if err != nil {
		t.Fatal(err)
	}
	return &headsFixture{w.(*disk), fs}
}

func (w *headsFixture) reopen(t *testing.T) *headsFixture {
	t.Helper()
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return openHeads(t, w.fs)
}

func (w *headsFixture) scanHeads(t *testing.T) (all []string) {
	t.Helper()
	err := w.ScanHeads([]byte{History}, func(key, head []byte, size int) bool {
		all = append(all, fmt.Sprintf("%x %x %d", key, head[:8], size))
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// check compares the heads with the rows that Pebble returns.
func (w *headsFixture) check(t *testing.T) {
	t.Helper()
	var expected []string
	err := w.Scan([]byte{History}, []byte{0xff}, func(key, value []byte) bool {
		expected = append(expected, fmt.Sprintf("%x %x %d", key, value[:8], len(value)))
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	if all := w.scanHeads(t); !slices.Equal(all, expected) {
		for i := range min(len(all), len(expected)) {
			if all[i] != expected[i] {
				t.Fatalf("row %d of %d is %s, want %s, one of %d", i, len(all), all[i], expected[i], len(expected))
			}
		}
		t.Fatalf("%d rows, want %d", len(all), len(expected))
	}
}

func (w *headsFixture) files(t *testing.T) (heads, rows []string) {
	t.Helper()
	entries, err := w.fs.List(w.path(""))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if strings.HasSuffix(entry, headsSuffix) {
			heads = append(heads, entry)
		}
		if strings.HasSuffix(entry, ".sst") {
			rows = append(rows, entry)
		}
	}
	slices.Sort(heads)
	return heads, rows
}

func write(t *testing.T, w Table, change func(b Batch)) {
	t.Helper()
	b := w.Batch()
	defer b.Close()
	change(b)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
}

func numbered(n uint64, size int) []byte {
	return append(binary.BigEndian.AppendUint64(nil, n), make([]byte, size)...)
}

// Whatever was written, deleted, flushed and compacted, ScanHeads returns the rows that Pebble does.
func TestScanHeads_EqualsScan(t *testing.T) {
	for seed := range uint64(6) {
		random := rand.New(rand.NewPCG(seed, 1))
		w := openHeads(t, vfs.NewMem())
		next := uint64(1) // number of the next row
		for range 60 {
			switch random.IntN(12) {
			default:
				size := []int{10, 3000, 20000}[random.IntN(3)]
				write(t, w, func(b Batch) {
					for range 1 + random.IntN(50) {
						b.Set(rowKey(next), numbered(next, random.IntN(size)))
						next++
					}
					b.Set([]byte{Meta}, []byte("position"))
				})
			case 0, 1: // rows that exist or are deleted already
				write(t, w, func(b Batch) {
					for range random.IntN(20) {
						b.Delete(rowKey(random.Uint64N(next)))
					}
				})
			case 2:
				from := random.Uint64N(next)
				write(t, w, func(b Batch) { b.DeleteRange(rowKey(from), rowKey(min(next, from+random.Uint64N(60)))) })
			case 3, 4:
				if err := w.Flush(); err != nil {
					t.Fatal(err)
				}
			case 5:
				if err := w.Compact(context.Background(), rowKey(0), rowKey(random.Uint64N(next+2)+1)); err != nil {
					t.Fatal(err)
				}
			case 6:
				if err := w.Flush(); err != nil {
					t.Fatal(err)
				}
				w = w.reopen(t)
			}
		}
		w.check(t)
		if err := w.Flush(); err != nil {
			t.Fatal(err)
		}
		w = w.reopen(t)
		w.check(t)
		w.check(t) // from the files that the first one has saved
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Heads of large values are saved by the next flush, and by the first scan of a table that has none.
// Damaged ones are made again, and those of removed files disappear.
func TestScanHeads_SavesLargeValues(t *testing.T) {
	w := openHeads(t, vfs.NewMem())
	write(t, w, func(b Batch) {
		for n := range uint64(100) {
			b.Set(rowKey(n), numbered(n, 5000))
		}
	})
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	saved, rows := w.files(t)
	if len(saved) == 0 || len(saved) != len(rows) {
		t.Fatalf("heads %q of files %q", saved, rows)
	}

	damage := func(change func(b []byte) []byte) {
		t.Helper()
		name := w.path(saved[0])
		f, err := w.fs.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		stat, _ := f.Stat()
		b := make([]byte, stat.Size())
		if _, err := f.ReadAt(b, 0); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		if err := writeFile(w.fs, name, change(bytes.Clone(b))); err != nil {
			t.Fatal(err)
		}
		w.check(t)
		after, _ := w.files(t)
		if !slices.Equal(after, saved) {
			t.Fatalf("heads %q, want %q", after, saved)
		}
	}
	damage(func(b []byte) []byte { b[60]++; return b })
	damage(func(b []byte) []byte { b[12]++; return b })
	damage(func(b []byte) []byte { return b[:20] })
	damage(func(b []byte) []byte { return nil })

	for _, name := range saved { // as in a table of an older version
		if err := w.fs.Remove(w.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := writeFile(w.fs, w.path("999999"+headsSuffix), []byte("of a removed file")); err != nil {
		t.Fatal(err)
	}
	w = w.reopen(t)
	w.check(t)
	if after, _ := w.files(t); !slices.Equal(after, saved) {
		t.Fatalf("heads after a start %q, want %q", after, saved)
	}

	write(t, w, func(b Batch) { b.DeleteRange(rowKey(0), rowKey(100)) })
	if err := w.Compact(context.Background(), rowKey(0), rowKey(100)); err != nil {
		t.Fatal(err)
	}
	w = w.reopen(t)
	w.check(t)
	if after, _ := w.files(t); len(after) != 0 {
		t.Fatalf("heads of deleted rows: %q", after)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestScanHeads_SmallValues(t *testing.T) {
	w := openHeads(t, vfs.NewMem())
	fill(t, w, 0, 5000)
	w = w.reopen(t)
	w.check(t)
	if saved, _ := w.files(t); len(saved) != 0 {
		t.Fatalf("heads that are as large as the values: %q", saved)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
