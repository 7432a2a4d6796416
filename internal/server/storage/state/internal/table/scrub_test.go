package table

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// incompressible returns bytes that appear unchanged in a file.
func incompressible(seed byte) []byte {
	b := make([]byte, 48)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

func (w *headsFixture) filesWith(t *testing.T, value []byte) (found []string) {
	t.Helper()
	names, err := w.fs.List(w.path(""))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if f, err := w.fs.Open(w.path(name)); err == nil { // otherwise it was just deleted
			content, _ := io.ReadAll(f)
			if f.Close(); bytes.Contains(content, value[8:40]) {
				found = append(found, name)
			}
		}
	}
	return found
}

func TestScrub_RemovesDeletedAndOverwrittenRows(t *testing.T) {
	event, ranged, hash := incompressible(1), incompressible(2), incompressible(3)
	for _, reader := range []string{"none", "closed snapshot", "snapshot", "iterator"} {
		t.Run(reader, func(t *testing.T) {
			w := openHeads(t, vfs.NewMem())
			defer func() { w.Close() }()
			fill(t, w, 0, 1000)
			write(t, w, func(b Batch) {
				b.Set(rowKey(1000), event)
				b.Set(rowKey(1001), ranged)
				b.Set([]byte{Auth, 'u'}, hash)
				for i := range byte(3) {
					b.Set(requestsKey(i), nil)
				}
			})
			fill(t, w, 1002, 3000)

			var open io.Closer = io.NopCloser(nil)
			switch reader {
			case "closed snapshot", "snapshot":
				open, _ = w.Snapshot()
			case "iterator":
				open, _ = w.db.NewIter(nil)
			}
			write(t, w, func(b Batch) {
				b.Delete(rowKey(1000))
				b.DeleteRange(rowKey(1001), rowKey(1002))
				b.Set([]byte{Auth, 'u'}, []byte("new"))
			})
			if reader != "none" {
				if err := w.Compact(t.Context(), []byte{0}, []byte{0xff}); err != nil {
					t.Fatal(err)
				}
			}
			for _, secret := range [][]byte{event, ranged, hash} {
				// A search misses a value while a compaction replaces its file.
				wait.For(t, "a deleted value in a file before the scrub", func() bool { return len(w.filesWith(t, secret)) > 0 })
			}

			s := w.Scrub()
			step := func() ScrubStatus {
				status, err := s.Step(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				return status
			}
			if reader == "snapshot" || reader == "iterator" {
				for range 200 {
					if step().Done {
						t.Fatal("the scrub is done although a reader needs the old rows")
					}
				}
			}
			open.Close()
			next := uint64(3000)
			wait.For(t, "the scrub", func() bool {
				write(t, w, func(b Batch) { b.Set(rowKey(next), incompressible(4)) })
				next++
				return step().Done
			})
			for i, secret := range [][]byte{event, ranged, hash} {
				if found := w.filesWith(t, secret); len(found) > 0 {
					t.Errorf("value %d remains in %v", i, found)
				}
			}

			if err := w.Flush(); err != nil {
				t.Fatal(err)
			}
			w = w.reopen(t)
			if rows := len(w.scanHeads(t)); rows != int(next)-2 {
				t.Errorf("%d rows are left, want %d", rows, next-2)
			}
			if value, _, err := w.Get([]byte{Auth, 'u'}); string(value) != "new" {
				t.Errorf("the overwritten row is %q: %v", value, err)
			}
		})
	}
}
