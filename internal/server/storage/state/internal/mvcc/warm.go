package mvcc

// WarmKeys is the largest number of keys for one call of Warm.
const WarmKeys = 32

// Warm loads into the processor's cache what puts of some keys will read. It changes nothing.
//
// A put follows a chain of pointers, and in a large store each of them is a cache miss. Warm follows the chains of all
// keys together, one step at a time. The loads within a step are independent, so the processor overlaps their misses.
func (w *Writer) Warm(keys [][]byte) {
	x := &w.store.index
	var all [WarmKeys]struct {
		hash    uint32
		table   *slots
		number  uint32
		record  *record
		version *version
		jump    undoRef
	}
	chains := all[:len(keys)]
	for i, key := range keys {
		shard, hash := x.hashKey(key)
		chains[i].hash, chains[i].table = hash, x.shards[shard].slots.Load()
	}
	for i := range chains {
		if c := &chains[i]; c.table != nil {
			(*c.table)[c.hash&uint32(len(*c.table)-1)].Load()
		}
	}
	for i := range chains {
		if c := &chains[i]; c.table != nil {
			c.number = c.table.firstWith(c.hash)
		}
	}
	for i := range chains {
		if c := &chains[i]; c.number >= firstNumber {
			c.record = x.records.at(c.number)
		}
	}
	for i := range chains {
		if c := &chains[i]; c.record != nil {
			key := c.record.key()
			c.version = c.record.head.Load()
			w.warmed += key[len(key)-1]
		}
	}
	for i := range chains {
		if c := &chains[i]; c.version != nil {
			c.jump = c.version.links().jump
		}
	}
	for i := range chains {
		if c := w.store.undo.holder(chains[i].jump); c != nil {
			w.warmed += c.data[chains[i].jump.offset()]
		}
	}
}

// firstWith returns the number in the first slot with a hash, or 0.
func (t slots) firstWith(hash uint32) uint32 {
	for i := hash; ; i++ {
		if s := t[i&uint32(len(t)-1)].Load(); s == freeSlot || uint32(s>>32) == hash {
			return uint32(s)
		}
	}
}
