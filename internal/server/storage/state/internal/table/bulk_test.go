package table

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// bulkValue returns the value of a row. It cannot be compressed.
func bulkValue(n uint64, size int) []byte {
	value := numbered(n, size)
	rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)}).Read(value[8:])
	return value
}

// setBulkRows sets a row below the split key, and count rows above it.
func setBulkRows(b Batch, count uint64, size int) {
	b.Set([]byte{Meta}, []byte("meta"))
	for n := range count {
		b.Set(rowKey(n), bulkValue(n, size))
	}
}

func (w *headsFixture) mustHaveNoBulkFile(t *testing.T) {
	t.Helper()
	entries, err := w.fs.List(w.path(""))
	if err != nil || slices.Contains(entries, bulkFile) {
		t.Fatalf("the folder has %v, %v", entries, err)
	}
}

func TestBulkBatch_WritesFilesThatSurviveCrash(t *testing.T) {
	for name, c := range map[string]struct {
		count        uint64
		size         int
		files, heads int // with rows above the split key
	}{
		"no rows":      {0, 0, 0, 0},
		"small values": {3000, 100, 1, 0},
		"large values": {600, 32 << 10, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			w := openHeads(t, fs)
			b := w.BulkBatch()
			setBulkRows(b, c.count, c.size)
			if b.Bytes() > 100 {
				t.Errorf("the batch holds %d bytes", b.Bytes())
			}
			if err := b.Commit(); err != nil {
				t.Fatal(err)
			}
			b.Close()
			w.mustHaveNoBulkFile(t)
			if heads, rows := w.files(t); len(rows) != c.files || len(heads) != c.heads {
				t.Errorf("the files are %v and %v", rows, heads)
			}
			tables, err := w.tables()
			if err != nil {
				t.Fatal(err)
			}
			for _, info := range tables {
				if _, saved := w.loadHeads(info.TableInfo); saved != (c.heads > 0) {
					t.Errorf("file %s has valid heads: %t", info.FileNum, saved)
				}
			}
			for n := range c.count {
				if value, _ := w.disk.files.get(rowKey(n), nil); !bytes.Equal(value, bulkValue(n, c.size)) {
					t.Fatalf("row %d is not read from its file", n)
				}
			}
			w.check(t)
			if err := w.Flush(); err != nil {
				t.Fatal(err)
			}

			after := openHeads(t, fs.CrashClone(vfs.CrashCloneCfg{}))
			defer after.Close()
			w.Close()
			after.check(t)
			if rows := after.scanHeads(t); len(rows) != int(c.count) {
				t.Errorf("%d rows have survived", len(rows))
			}
			if _, found, err := after.Get([]byte{Meta}); !found {
				t.Errorf("the row below the split key is lost: %v", err)
			}
		})
	}
}

// Pebble's files for ingested rows have no sequence numbers of their own, but later deletions must still cover them.
func TestBulkBatch_RowsCanBeDeleted(t *testing.T) {
	w := openHeads(t, vfs.NewMem())
	b := w.BulkBatch()
	setBulkRows(b, 10, 3000)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	w = w.reopen(t)
	defer w.Close()
	write(t, w, func(b Batch) {
		b.Delete(rowKey(9))
		b.DeleteRange(rowKey(0), rowKey(3))
	})
	w.check(t)
	if rows := w.scanHeads(t); len(rows) != 6 {
		t.Errorf("the rows are %v", rows)
	}
}

func TestBulkBatch_LeavesNoUnfinishedFile(t *testing.T) {
	fs := vfs.NewCrashableMem()
	w := openHeads(t, fs)
	defer w.Close()
	b := w.BulkBatch()
	setBulkRows(b, 100, 10000)
	everything := vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}
	crashed := openHeads(t, fs.CrashClone(everything))
	defer crashed.Close()
	b.Close()
	for _, w := range []*headsFixture{w, crashed} {
		w.mustHaveNoBulkFile(t)
		if rows := w.scanHeads(t); len(rows) > 0 {
			t.Errorf("the table has %d rows", len(rows))
		}
	}
}

func TestBulkBatch_ReportsDiskFailures(t *testing.T) {
	for name, c := range map[string]struct {
		fails errorfs.OpKind
		early bool // Bytes shows the failure before the file ends
		want  error
	}{
		"create":        {errorfs.OpCreate, true, syscall.ENOSPC},
		"write":         {errorfs.OpFileWrite, false, syscall.ENOSPC},
		"sync":          {errorfs.OpFileSyncData, false, syscall.ENOSPC},
		"no hard links": {errorfs.OpLink, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			w := openHeads(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				switch {
				case op.Kind != c.fails || !strings.HasSuffix(op.Path, bulkFile):
					return nil
				case op.Kind == errorfs.OpLink:
					return syscall.EPERM
				}
				return syscall.ENOSPC
			})))
			defer w.Close()
			b := w.BulkBatch()
			defer b.Close()
			setBulkRows(b, 200, 10000)
			if early := b.Bytes() == math.MaxInt; early != c.early {
				t.Errorf("the batch has %d bytes", b.Bytes())
			}
			if err := b.Commit(); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			w.mustHaveNoBulkFile(t)
			if _, found, _ := w.Get([]byte{Meta}); found != (c.want == nil) {
				t.Errorf("the row below the split key exists: %t", found)
			}
		})
	}
}
