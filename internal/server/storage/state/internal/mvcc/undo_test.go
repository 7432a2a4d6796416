package mvcc

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func FuzzUndoEntry(f *testing.F) {
	f.Add(int64(0), int32(0), int64(0), int64(0), int64(0), uint32(0), uint64(0), uint64(0), "")
	f.Add(int64(math.MaxInt64), int32(math.MaxInt32), int64(1), int64(7), int64(-1), uint32(1<<31+1), uint64(1<<50), uint64(9), "note")
	f.Fuzz(func(t *testing.T, main int64, sub int32, create, number, lease int64, size uint32, prev, jump uint64, note string) {
		want := newVersion(Position{Revision(main), sub}, meta{Revision(create), number, lease}, note)
		want.size, want.metaSize, want.single = size, size/3, size%2 == 1
		want.link(undoRef(prev), undoRef(jump), uint8(size))
		e := undoEntry(appendUndoEntry(nil, want))
		if len(e) < undoEntryMin {
			t.Errorf("the entry has only %d bytes", len(e))
		}
		describe := func(v *version) string {
			return fmt.Sprint(v.at(), v.meta(), v.links(), v.size, v.metaSize, v.single, v.deleted, v.note())
		}
		if got := e.version(); describe(got) != describe(want) {
			t.Errorf("decoded %s, want %s", describe(got), describe(want))
		}
	})
}

// rotation writes its keys in turn, so the state at any revision can be computed. Every seventh write of a key deletes
// it. Each value is its revision, and some notes are larger than a chunk of the undo log.
type rotation struct {
	t     *testing.T
	store *Store
}

const rotationKeys = 5

func (rotation) key(at Revision) []byte   { return []byte{'a' + byte(at%rotationKeys)} }
func (rotation) deletes(at Revision) bool { return at/rotationKeys%7 == 6 }

func (rotation) note(at Revision) string {
	if at%1999 == 0 {
		return strings.Repeat("n", undoChunkBytes+int(at%100))
	}
	return ""
}

// write commits n revisions in one batch. Before that, it passes the writer to inspect, which may be nil.
func (r rotation) write(n int, inspect func(*Writer)) View {
	b := r.store.rows.Batch()
	w := r.store.Begin(batchRows{b})
	for range n {
		at := w.Revision() + 1
		w.Note(r.note(at))
		if r.deletes(at) {
			w.Delete(string(r.key(at)))
		} else {
			w.Put(r.key(at), strconv.AppendInt(nil, int64(at), 10), int64(at%3))
		}
		w.Seal(nil)
	}
	if inspect != nil {
		inspect(w)
	}
	if err := b.Commit(); err != nil {
		r.t.Error(err)
	}
	return w.Publish()
}

// verify reads what a revision has written, at the last revision at which that is visible.
func (r rotation) verify(view View, written Revision) {
	view = view.At(min(view.Revision, written+rotationKeys-1))
	p := view.Get(r.key(written))
	var value []byte
	var err error
	if p.Exists() {
		value, err = p.Value()
	}
	if view.Overtaken() && (err == nil || errors.Is(err, ErrOvertaken)) {
		return
	}
	correct := string(value) == fmt.Sprint(written) && p.Mod == written && p.Lease == int64(written%3) && p.Note() == r.note(written)
	if p.Exists() == r.deletes(written) || (p.Exists() && !correct) {
		r.t.Errorf("the write of revision %d reads as %q of revision %d: %v", written, value, p.Mod, err)
	}
}

func (r rotation) sweep(compacted Revision) {
	for more := true; more; {
		var err error
		if more, err = r.store.Sweep(compacted, 100); err != nil {
			r.t.Error(err)
		}
	}
}

func TestUndoLog_WriterReadsWhatItHasNotCommitted(t *testing.T) {
	r := rotation{t, emptyStore(t)}
	r.write(2*recentVersions, func(w *Writer) {
		for at := Revision(2); at <= w.Revision() && !t.Failed(); at++ {
			r.verify(w.View(), at)
		}
	})
}

func TestUndoLog_MemoryFollowsTheHistory(t *testing.T) {
	const versions = 20_000
	r := rotation{t, emptyStore(t)}
	view := r.write(versions, nil)
	r.store.DropRecent(view.Revision)
	for at := Revision(2); at <= view.Revision-rotationKeys && !t.Failed(); at++ {
		r.verify(view, at)
	}
	if cached := r.store.cachedBytes.Load(); cached != 0 {
		t.Errorf("reads of replaced versions have left %d bytes in the cache", cached)
	}
	chunks := r.store.undo.chunks.Load().list
	for i, c := range chunks[:len(chunks)-1] {
		if c.originals.Load() != nil {
			t.Errorf("chunk %d still holds its versions as objects", i)
		}
	}
	if each := len(chunks) * undoChunkBytes / versions; each > 36 { // the notes take half of that
		t.Errorf("a version takes %d bytes", each)
	}

	r.sweep(view.Revision / 2)
	if n := len(r.store.undo.chunks.Load().list); n > len(chunks)/2+2 {
		t.Errorf("%d of %d chunks remain after half of the history was compacted", n, len(chunks))
	}
	r.sweep(view.Revision)
	if n := len(r.store.undo.chunks.Load().list); n != 1 {
		t.Errorf("%d chunks remain without history", n)
	}
}

func TestUndoLog_ReadersSeeTheirRevisionBesideWritesAndSweeps(t *testing.T) {
	const history = 1500
	r := rotation{t, emptyStore(t)}
	var latest atomic.Pointer[View]
	latest.Store(new(r.write(2*history, nil)))
	var done atomic.Bool
	var others sync.WaitGroup
	others.Go(func() {
		for !done.Load() {
			at := latest.Load().Revision
			r.sweep(at - history)
			r.store.DropRecent(at - history/10)
		}
	})
	others.Go(func() {
		for random := rand.New(rand.NewPCG(1, 2)); !done.Load() && !t.Failed(); {
			view := *latest.Load()
			r.verify(view, view.Revision-Revision(random.IntN(history*11/10)))
		}
	})
	for range 200 {
		latest.Store(new(r.write(100, nil)))
	}
	done.Store(true)
	others.Wait()

	last := latest.Load().Revision
	r.sweep(last - history)
	reopened, err := Open(r.store.rows, last, last-history, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if reopened.Size() != r.store.Size() {
		t.Errorf("the table has %d bytes of history, but the store counts %d", reopened.Size(), r.store.Size())
	}
	for at := last - history; at <= last && !t.Failed(); at++ {
		r.verify(reopened.View(), at)
	}
}
