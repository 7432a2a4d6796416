package table

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func rowKey(n uint64) []byte {
	const each = 128 // rows of a revision
	key := binary.BigEndian.AppendUint64([]byte{History}, 2+n/each)
	return binary.BigEndian.AppendUint32(key, uint32(n%each))
}

// fill writes rows like those of package mvcc.
func fill(tb testing.TB, t Table, from, to uint64) {
	tb.Helper()
	random := rand.New(rand.NewPCG(1, from))
	value := make([]byte, 304)
	b := t.Batch()
	defer b.Close()
	for n := from; n < to; n++ {
		for i := 0; i < len(value); i += 8 {
			binary.BigEndian.PutUint64(value[i:], random.Uint64())
		}
		binary.BigEndian.PutUint64(value, n)
		b.Set(rowKey(n), value)
		if n%1024 == 0 || n == to-1 {
			b.Set([]byte{Meta}, value[:8])
			if err := b.Commit(); err != nil {
				tb.Fatal(err)
			}
		}
	}
	if err := t.Flush(); err != nil {
		tb.Fatal(err)
	}
}

// Rows are found without Pebble after flushes, compactions and restarts, and no file stays open.
func TestReadWritten_ReadsFiles(t *testing.T) {
	o := Options{FS: vfs.NewMem(), Dir: "data", SplitKey: []byte{History}}
	open := func() *disk {
		w, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		return w.(*disk)
	}
	check := func(w *disk, from, to uint64) {
		t.Helper()
		for n := from; n < to; n++ {
			value, found := w.files.get(rowKey(n), nil)
			if !found { // A compaction in the background may have just replaced the file.
				if stored, ok, err := w.ReadWritten(rowKey(n), nil); !ok || err != nil || binary.BigEndian.Uint64(stored) != n {
					t.Fatalf("row %d with Pebble: %x, %t, %v", n, stored, ok, err)
				}
				wait.For(t, fmt.Sprint("the new file of row ", n), func() bool {
					value, found = w.files.get(rowKey(n), nil)
					return found
				})
			}
			if !found || binary.BigEndian.Uint64(value) != n {
				t.Fatalf("row %d: %x, %t", n, value, found)
			}
		}
	}
	shut := func(w *disk) {
		t.Helper()
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if spare := w.files.spare.Load(); spare != 500 {
			t.Fatalf("%d files are still open", 500-spare)
		}
	}

	w := open()
	if _, found, err := w.ReadWritten(rowKey(0), nil); found || err != nil {
		t.Fatal("empty table: ", found, err)
	}
	fill(t, w, 0, 3000)
	fill(t, w, 3000, 6000)
	check(w, 0, 6000)

	b := w.Batch()
	b.DeleteRange(rowKey(0), rowKey(1000))
	b.Set(rowKey(6000), []byte("new"))
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	if value, found, err := w.ReadWritten(rowKey(6000), nil); string(value) != "new" || !found || err != nil {
		t.Fatalf("row in memory: %q, %t, %v", value, found, err)
	}
	if err := w.Compact(context.Background(), rowKey(0), rowKey(1000)); err != nil {
		t.Fatal(err)
	}
	check(w, 1000, 6000)
	shut(w)

	w = open()
	check(w, 1000, 6000)
	if _, found, err := w.ReadWritten(rowKey(999), nil); found || err != nil {
		t.Fatal("deleted row: ", found, err)
	}
	shut(w)
}

func TestFlush_WritesRowsOnce(t *testing.T) {
	w, err := Open(Options{FS: vfs.NewMem(), Dir: "data", SplitKey: []byte{History}})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	const flushes = 150
	for n := range uint64(flushes) {
		b := w.Batch()
		b.Set([]byte{Meta}, rowKey(n)) // changes with each batch
		b.Set(rowKey(n), []byte("value"))
		if err := errors.Join(b.Commit(), w.Flush()); err != nil {
			t.Fatal(err)
		}
		b.Close()
		wait.For(t, "the new file to move to a lower level", func() bool { return w.(*disk).db.Metrics().Levels[0].TablesCount == 0 })
	}
	if files := len(*w.(*disk).files.list.Load()); files < flushes {
		t.Errorf("%d files after %d flushes: others were merged", files, flushes)
	}
}

func TestBlocks_HoldOneLargeValueOrFewKilobytes(t *testing.T) {
	// All values are the same random bytes, so each block contains them about once.
	for _, c := range []struct{ valueBytes, least, most int }{
		{300, 6, 18},
		{2000, 2, 2},
		{3000, 1, 1},
		{8000, 1, 1},
		{15000, 1, 1},
		{30000, 1, 1},
	} {
		w, err := Open(Options{FS: vfs.NewMem(), Dir: "data", SplitKey: []byte{History}})
		if err != nil {
			t.Fatal(err)
		}
		const rows = 400
		value := make([]byte, c.valueBytes)
		for i := range value {
			value[i] = byte(rand.Uint32())
		}
		b := w.Batch()
		for n := range uint64(rows) {
			b.Set(rowKey(n), value)
		}
		if err := errors.Join(b.Commit(), w.Flush()); err != nil {
			t.Fatal(err)
		}
		b.Close()
		if got := float64(rows*c.valueBytes) / float64(w.DiskBytes()); got < 0.75*float64(c.least) || got > 1.1*float64(c.most) {
			t.Errorf("values of %d bytes: %.1f in a block", c.valueBytes, got)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// BenchmarkReadWritten reads random rows. BenchmarkGet does the same through Pebble.
func BenchmarkReadWritten(b *testing.B) {
	benchmarkReads(b, func(t Table, key []byte) ([]byte, bool, error) { return t.ReadWritten(key, nil) })
}

func BenchmarkGet(b *testing.B) { benchmarkReads(b, Table.Get) }

func benchmarkReads(b *testing.B, get func(Table, []byte) ([]byte, bool, error)) {
	const rows = 1 << 20
	w, err := Open(Options{Dir: b.TempDir(), SplitKey: []byte{History}})
	if err != nil {
		b.Fatal(err)
	}
	defer w.Close()
	fill(b, w, 0, rows)
	b.ReportAllocs()
	before := cpuTime()
	for b.Loop() {
		if _, found, err := get(w, rowKey(rand.Uint64N(rows))); err != nil || !found {
			b.Fatal(found, err)
		}
	}
	b.ReportMetric(float64(cpuTime()-before)/float64(b.N), "cpu-ns/op")
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(fmt.Sprint("getrusage: ", err))
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
