package table

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// blockCache keeps Options.CacheBytes available for blocks.
//
// Pebble subtracts its memtables from the capacity of its cache: the current one, and one that it keeps for reuse. So
// the capacity includes two memtables of the maximum size. Most tables have smaller ones (see makeRoom), and
// blockCache reserves the difference, which blocks would otherwise fill.
type blockCache struct {
	cache       *pebble.Cache
	memtableMax int64

	mu      sync.Mutex
	release func() // ends the current reservation
}

func newBlockCache(o Options) *blockCache {
	memtableMax := int64(o.MemtableBytes)
	cache := pebble.NewCache(o.CacheBytes + 2*memtableMax)
	return &blockCache{cache: cache, memtableMax: memtableMax, release: cache.Reserve(int(2 * memtableMax))}
}

// adjust adapts the reservation to the current size of the memtables.
func (c *blockCache) adjust(db *pebble.DB) {
	memtables := db.Metrics().MemTable
	size := min(int64(memtables.Size)/max(memtables.Count, 1), c.memtableMax)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.release()
	c.release = c.cache.Reserve(int(2 * (c.memtableMax - size)))
}

func (t *disk) CacheLookups() (hits, misses int64) {
	if err := t.acquire(); err != nil {
		return 0, 0
	}
	defer t.release()
	m := t.blocks.cache.Metrics()
	return m.Hits, m.Misses
}
