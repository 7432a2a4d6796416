package table

import (
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fileRows is a number of rows for fill that exceeds directBytes.
const fileRows = 1000

// tableWithFiles returns a table with the given number of files of fileRows rows each.
func tableWithFiles(tb testing.TB, o Options, files uint64) *disk {
	tb.Helper()
	o.Dir, o.SplitKey = tb.TempDir(), []byte{History}
	w, err := Open(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = w.Close() })
	for i := range files {
		fill(tb, w, i*fileRows, (i+1)*fileRows)
	}
	return w.(*disk)
}

func snapshotOf(tb testing.TB, w Table) *diskSnapshot {
	tb.Helper()
	s, err := w.Snapshot()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = s.Close() })
	return s.(*diskSnapshot)
}

func visitAll(_, _ []byte) bool { return true }

func TestSnapshotScan_MatchesPebble(t *testing.T) {
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := tableWithFiles(t, Options{FS: vfs.NewMem(), NoCompactions: seed%2 == 0}, 4)
		rows := uint64(4 * fileRows)
		change := func() {
			b := w.Batch()
			defer b.Close()
			var err error
			switch n := random.Uint64N(rows); random.IntN(7) {
			case 0:
				b.Delete(rowKey(n))
			case 1:
				b.DeleteRange(rowKey(n), rowKey(min(n+50, rows)))
			case 2:
				b.Set(rowKey(rows), nil)
				rows++
			case 3:
				fill(t, w, rows, rows+fileRows)
				rows += fileRows
			case 4:
				err = w.Compact(t.Context(), rowKey(n), rowKey(rows))
			default:
				err = w.Flush()
			}
			if err := errors.Join(err, b.Commit()); err != nil {
				t.Fatal(err)
			}
		}
		compare := func(s *diskSnapshot, from, to []byte, limit int) {
			var got, want []uint32
			add := func(sums *[]uint32, key, value []byte) bool {
				*sums = append(*sums, crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value))
				return len(*sums) != limit
			}
			err := s.Scan(from, to, func(key, value []byte) bool {
				if random.IntN(10*fileRows) == 0 {
					change()
				}
				return add(&got, key, value)
			})
			err = errors.Join(err, scan(s.snap, from, to, func(key, value []byte) bool { return add(&want, key, value) }))
			if err != nil || !slices.Equal(got, want) {
				t.Fatalf("seed %d: the rows in [%x, %x) differ: got %d, want %d, error %v", seed, from, to, len(got), len(want), err)
			}
		}
		var snapshots []*diskSnapshot
		for i := range 12 {
			change()
			snapshots = append(snapshots, snapshotOf(t, w))
			older := snapshots[random.IntN(i+1)]
			if i == 11 {
				copied, _ := copyOf(t, older)
				mustHaveSameRows(t, copied, older)
				copied.Close()
			}
			compare(snapshots[i], nil, []byte{0xff}, 0)
			compare(older, nil, []byte{0xff}, random.IntN(2*int(rows)))
			compare(older, rowKey(random.Uint64N(rows/2)), rowKey(rows-random.Uint64N(rows/2)), 0)
		}
	}
}

func TestSnapshotScan_BypassesTheCacheOnceDeletionsAreFlushed(t *testing.T) {
	w := tableWithFiles(t, Options{FS: vfs.NewMem(), NoCompactions: true}, 20)
	lookups := func() int64 {
		hitsBefore, missesBefore := w.CacheLookups()
		if err := snapshotOf(t, w).Scan(nil, []byte{0xff}, visitAll); err != nil {
			t.Fatal(err)
		}
		hits, misses := w.CacheLookups()
		return hits + misses - hitsBefore - missesBefore
	}
	b := w.Batch()
	defer b.Close()
	b.Delete(rowKey(1))
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	unflushed := lookups()
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	if flushed := lookups(); flushed > unflushed/3 {
		t.Errorf("%d lookups after the flush, %d before it", flushed, unflushed)
	}
}

func TestSnapshotScan_ReportsDamage(t *testing.T) {
	var reported atomic.Bool
	w := tableWithFiles(t, Options{NoCompactions: true, Damaged: func(error) { reported.Store(true) }}, 4)
	path := w.path((*w.files.list.Load())[2].name)
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2]++
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := snapshotOf(t, w).Scan(nil, []byte{0xff}, visitAll); err == nil || !reported.Load() {
		t.Errorf("error %v, damage reported: %t", err, reported.Load())
	}
	reported.Store(false)
	err = snapshotOf(t, w).ScanFiles(nil, []byte{0xff}, visitAll, func([]byte) bool { return true })
	if err == nil || !reported.Load() {
		t.Errorf("with whole files: error %v, damage reported: %t", err, reported.Load())
	}
}

// BenchmarkScan reads 100,000 rows through Pebble, and directly.
func BenchmarkScan(b *testing.B) {
	w := tableWithFiles(b, Options{}, 0)
	fill(b, w, 0, 100_000)
	for name, r := range map[string]Reader{"pebble": w, "direct": snapshotOf(b, w)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			before := cpuTime()
			for b.Loop() {
				if err := r.Scan(nil, []byte{0xff}, visitAll); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(cpuTime()-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
