package table

import (
	"encoding/binary"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestBlockCache_KeepsItsSizeBesideMemtables(t *testing.T) {
	testenv.SingleGoroutine(t)
	const cacheBytes, valueBytes, rows = 4 << 20, 1000, 30_000
	opened, err := Open(Options{FS: vfs.NewMem(), Dir: "data", MemtableBytes: 16 << 20, CacheBytes: cacheBytes})
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	key := func(row uint64) []byte { return binary.BigEndian.AppendUint64([]byte{History}, row) }
	b := opened.Batch()
	defer b.Close()
	for row := range uint64(rows) {
		b.Set(key(row), make([]byte, valueBytes))
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	if err := opened.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := opened.Compact(t.Context(), key(0), key(rows)); err != nil {
		t.Fatal(err)
	}
	scan := func(end uint64) (misses int64) {
		_, before := opened.(OnDisk).CacheLookups()
		if err := opened.Scan(key(0), key(end), func(_, _ []byte) bool { return true }); err != nil {
			t.Fatal(err)
		}
		_, after := opened.(OnDisk).CacheLookups()
		return after - before
	}
	if first, second := scan(1000), scan(1000); first == 0 || second > first/10 {
		t.Errorf("two scans of 1 MB missed the cache %d and %d times", first, second)
	}
	scan(rows)
	if size := opened.(*disk).blocks.cache.Size(); size > cacheBytes+smallMemtableBytes {
		t.Errorf("the cache holds %d bytes", size)
	}
}
