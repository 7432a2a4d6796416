package table

import (
	"bytes"
	"errors"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// copyInto copies a snapshot into an empty table, and returns how many files were passed whole.
func copyInto(w Table, s *diskSnapshot) (files int, failed error) {
	b := w.BulkBatch().(*bulkBatch)
	defer b.Close()
	err := s.ScanFiles(nil, []byte{0xff}, func(key, value []byte) bool {
		b.Set(key, value)
		return true
	}, func(content []byte) bool {
		files++
		if failed = b.WriteFile(content); failed == nil {
			failed = b.EndFile()
		}
		return failed == nil
	})
	if err = errors.Join(err, failed); err == nil {
		err = b.AdoptFiles()
	}
	if err == nil {
		err = b.Commit()
	}
	return files, err
}

// copyOf returns a copy of a snapshot, as a power loss leaves it.
func copyOf(t *testing.T, s *diskSnapshot) (_ *disk, files int) {
	t.Helper()
	fs := vfs.NewCrashableMem()
	o := Options{FS: fs, Dir: "data", MemtableBytes: 256 << 10, SplitKey: []byte{History}}
	w, err := Open(o)
	noError(t, err)
	files, err = copyInto(w, s)
	noError(t, err)
	noError(t, w.Flush())
	o.FS = fs.CrashClone(vfs.CrashCloneCfg{})
	after, err := Open(o)
	noError(t, err, w.Close())
	return after.(*disk), files
}

func mustHaveSameRows(t *testing.T, copied *disk, s *diskSnapshot) {
	t.Helper()
	sums := func(r pebble.Reader) (all []uint32) {
		noError(t, scan(r, nil, []byte{0xff}, func(key, value []byte) bool {
			all = append(all, crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value))
			return true
		}))
		return all
	}
	if got, want := sums(copied.db), sums(s.snap); !slices.Equal(got, want) {
		t.Fatalf("the copy differs: it has %d rows of %d", len(got), len(want))
	}
	noError(t, copied.db.CheckLevels(nil))
}

// The copy of a copy also has files that were ingested or compacted, whose rows have no sequence numbers.
func TestCopy_BehavesLikeItsSource(t *testing.T) {
	source := tableWithFiles(t, Options{FS: vfs.NewMem(), NoCompactions: true}, 8)
	for generation := range uint64(3) {
		s := snapshotOf(t, source)
		copied, files := copyOf(t, s)
		t.Cleanup(func() { _ = copied.Close() })
		if files < 3 {
			t.Fatalf("generation %d: %d files were copied", generation, files)
		}
		mustHaveSameRows(t, copied, s)

		n := (3+2*generation)*fileRows + 10
		for _, w := range []*disk{source, copied} {
			b := w.Batch()
			b.Delete(rowKey(n))
			b.DeleteRange(rowKey(n+5), rowKey(n+9))
			noError(t, b.Commit(), w.Flush())
			b.Close()
		}
		s = snapshotOf(t, source)
		mustHaveSameRows(t, copied, s)
		noError(t, copied.Compact(t.Context(), rowKey(n), rowKey(n+9)))
		mustHaveSameRows(t, copied, s)
		source = copied
	}
}

func TestCopy_SavesHeads(t *testing.T) {
	source, w := tableWithFiles(t, Options{FS: vfs.NewMem()}, 0), openHeads(t, vfs.NewMem())
	defer w.Close()
	b := source.BulkBatch()
	defer b.Close()
	for n := range uint64(30) {
		b.Set(rowKey(n), bulkValue(n, 32<<10))
		if n%10 == 9 {
			noError(t, b.Commit())
		}
	}
	files, err := copyInto(w, snapshotOf(t, source))
	noError(t, err)
	tables, err := w.tables()
	if err != nil || files != 2 || len(tables) != 3 {
		t.Fatalf("%d of %d files were copied: %v", files, len(tables), err)
	}
	for _, info := range tables {
		if _, saved := w.loadHeads(info.TableInfo); !saved {
			t.Errorf("file %s has no valid heads", info.FileNum)
		}
	}
	w.check(t)
}

func TestCopy_RejectsDamageAtBothEnds(t *testing.T) {
	var reported atomic.Bool
	source := tableWithFiles(t, Options{NoCompactions: true, Damaged: func(error) { reported.Store(true) }}, 4)
	file := (*source.files.list.Load())[2]
	intact, err := os.ReadFile(source.path(file.name))
	noError(t, err)
	damaged := bytes.Clone(intact)
	damaged[len(damaged)/2]++

	for name, c := range map[string]struct{ content, row []byte }{
		"damaged":                 {damaged, []byte{Meta}},
		"truncated":               {intact[:len(intact)-1], []byte{Meta}},
		"overlapped at its start": {intact, file.first},
		"overlapped within":       {intact, append(bytes.Clone(file.first), 0)},
		"overlapped at its end":   {intact, file.last},
	} {
		b := tableWithFiles(t, Options{FS: vfs.NewMem()}, 0).BulkBatch().(*bulkBatch)
		b.Set(c.row, nil)
		noError(t, b.WriteFile(bytes.Clone(c.content)), b.EndFile())
		if b.AdoptFiles() == nil {
			t.Errorf("a file that is %s was accepted", name)
		}
		b.Close()
	}

	noError(t, os.WriteFile(source.path(file.name), damaged, 0o600))
	err = snapshotOf(t, source).ScanFiles(nil, []byte{0xff}, visitAll, func([]byte) bool { return true })
	if err == nil || !reported.Load() {
		t.Errorf("at the source: error %v, damage reported: %t", err, reported.Load())
	}
}

func TestCopy_IsDiscardedAfterADiskFailure(t *testing.T) {
	s := snapshotOf(t, tableWithFiles(t, Options{FS: vfs.NewMem(), NoCompactions: true}, 3))
	for _, name := range []string{"copy-0", ".new"} {
		for _, kind := range []errorfs.OpKind{errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpRename} {
			w := openHeads(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == kind && strings.HasSuffix(op.Path, name) {
					return syscall.ENOSPC
				}
				return nil
			})))
			stage, err := w.Stage()
			noError(t, err)
			if _, err := copyInto(stage, s); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("operation %v on %s: %v", kind, name, err)
			}
			noError(t, stage.Discard(), w.Close())
			if found, err := RemoveStage(w.fs, "data"); found || err != nil {
				t.Errorf("operation %v on %s: the stage remains: %v", kind, name, err)
			}
		}
	}
}
