package publisher

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

const largeKeys = 2000

// largeContent returns the content of a folder whose manifest has many pages. The argument is the value of one key.
func largeContent(value string) string {
	pairs := []string{"k0000=" + value}
	for i := 1; i < largeKeys; i++ {
		pairs = append(pairs, fmt.Sprintf("k%04d=%d", i, i))
	}
	return strings.Join(pairs, " ")
}

// withLargeFolder runs a test with two releases that differ in one key.
func withLargeFolder(t *testing.T, test func(*testing.T, fixture)) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish(largeContent("a"))
		f.publish(largeContent("b"))
		if n := len(f.currentRecord().Pages); n < 10 {
			t.Fatalf("the manifest has only %d pages", n)
		}
		test(t, f)
	})
}

// reads counts what the store has returned.
type reads struct {
	keys  int // of the folder, with or without their values
	blobs int // pages and values of releases
	names int // of such blobs, without their values
}

func (f fixture) countReads(operation func(fixture)) (n reads) {
	count := func(r *pb.RangeResponse) {
		for _, pair := range r.GetKvs() {
			if key := string(pair.Key); strings.HasPrefix(key, f.Prefix) {
				n.keys++
			} else if strings.HasPrefix(key, f.Key(release.DataKeys)) && len(pair.Value) > 0 {
				n.blobs++
			} else if strings.HasPrefix(key, f.Key(release.DataKeys)) {
				n.names++
			}
		}
	}
	f.Store = f.store.Client(func(c memstore.Call) error {
		err := c.Execute()
		if r, ok := c.Request.(*pb.RangeRequest); ok && r.Limit == 1 { // the search for subfolders
			return err
		}
		switch r := c.Response.(type) {
		case *pb.RangeResponse:
			count(r)
		case *pb.TxnResponse:
			for _, op := range r.Responses {
				count(op.GetResponseRange())
			}
		}
		return err
	})
	operation(f)
	return n
}

func (f fixture) diff(from, to int64) string {
	differences, err := f.Diff(f.t.Context(), from, to)
	must(f.t, err)
	return fmt.Sprintf("%s", differences)
}

func TestDiff_ReadsOnlyThePagesThatDiffer(t *testing.T) {
	withLargeFolder(t, func(t *testing.T, f fixture) {
		for _, c := range []struct {
			from, to int64
			want     string
			reads    reads
		}{
			{1, 2, "[{k0000 a b}]", reads{blobs: 4}},
			{2, 1, "[{k0000 b a}]", reads{blobs: 4}},
			{1, Live, "[{k0000 a b}]", reads{keys: largeKeys, blobs: 2}},
			{Live, 2, "[]", reads{keys: largeKeys}},
		} {
			equal(t, f.countReads(func(f fixture) { equal(t, f.diff(c.from, c.to), c.want) }), c.reads)
		}
	})
}

// A name that ends a page moves its neighbors to another page, and they are still equal.
func TestDiff_IgnoresKeysThatMoveBetweenPages(t *testing.T) {
	withLargeFolder(t, func(t *testing.T, f fixture) {
		pages := f.currentRecord().Pages
		entries, err := f.LoadEntries(t.Context(), release.Blobs{}, pages[3:4])
		must(t, err)
		last := string(entries[len(entries)-1].Name)
		isLast := func(pair string) bool { return strings.HasPrefix(pair, last+"=") }
		f.publish(strings.Join(slices.DeleteFunc(strings.Fields(largeContent("b")), isLast), " "))
		equal(t, len(f.currentRecord().Pages), len(pages)-1)
		equal(t, f.diff(2, 3), fmt.Sprintf("[{%s %s }]", last, strings.TrimLeft(last, "k0")))
	})
}

func TestPublish_ReadsEachKeyOnce(t *testing.T) {
	withLargeFolder(t, func(t *testing.T, f fixture) {
		p, stored := f.propose(largeContent("c"), ""), len(f.store.Keys(f.Key(release.DataKeys)))
		got := f.countReads(func(f fixture) {
			r, err := f.Publish(t.Context(), p)
			must(t, err)
			must(t, r.PruneErr)
		})
		// It reads the page that only the first release has, and adds a value, a page, and the page of its changes.
		equal(t, got, reads{keys: largeKeys, blobs: 1, names: stored + 3})
		equal(t, len(f.store.Keys(f.Key(release.DataKeys))), stored+2)
		must(t, f.rollBack(1))
		equal(t, f.content(), largeContent("a"))
	})
}

// The folder implies the pages of the current release, so their loss goes unnoticed. The next release must not refer to lost blobs.
func TestPublish_StoresDeletedBlobsAgain(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1 b=1")
		for _, key := range f.store.Keys(f.Key(release.DataKeys)) {
			f.store.Write(txn.Delete(key))
		}
		f.publish("a=2 b=1")
		equal(t, f.diff(0, 1)+f.diff(0, 2), "[{a  1} {b  1}][{a  2} {b  1}]")
	})
}

func TestDrift_ReadsOnlyThePagesOfEditedKeys(t *testing.T) {
	withLargeFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put("/c/k1000", []byte("edited"), 0))
		got := f.countReads(func(f fixture) {
			names, err := f.Drift(t.Context())
			must(t, err)
			equal(t, fmt.Sprint(names), "[k1000]")
		})
		equal(t, got, reads{keys: largeKeys, blobs: 1})
	})
}

func TestPublish_RejectsAPlanFromBeforeAnEditOfItsKey(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		stale := f.propose("a=2", "")
		f.store.Write(txn.Put("/c/a", []byte("3"), 0))
		_, err := f.Publish(t.Context(), stale)
		wantError(t, err, `the key "/c/a" was changed concurrently`)
		equal(t, f.statuses(), "released")
	})
}
