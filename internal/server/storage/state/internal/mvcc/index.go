package mvcc

import (
	"hash/maphash"
	"sync/atomic"
)

// index is a hash table that finds records by key. There is one writer. Readers never block.
//
// It consists of many small tables that grow independently, so no single put has to move a
// million records.
//
// Clients choose the keys, so the hash has a random seed: otherwise a client could choose keys
// that collide. As with Go's maps, no result depends on the seed.
//
// The tables contain numbers instead of pointers. The garbage collector would follow pointers in the
// order of the hashes, and miss the processor's cache at almost every key: with ten million keys, it
// needed twice as long.
type index struct {
	seed    maphash.Seed
	shards  [shardCount]shard
	records numbered
}

const (
	shardBits  = 10
	shardCount = 1 << shardBits
	shardSlots = 8 // initial number of slots in a shard
)

type shard struct {
	slots atomic.Pointer[slots]

	// Owned by the writer.
	records int
	used    int // slots that are not free
}

// slots is an open-addressing table. Its length is a power of two. A slot that was used never
// becomes free again: removing a record replaces it by removedSlot, so that lookups of other keys
// still continue past the slot.
type slots []atomic.Uint64

// slot returns what a table contains for a record: its hash and its number.
func slot(hash, number uint32) uint64 { return uint64(hash)<<32 | uint64(number) }

const (
	freeSlot    = 0
	removedSlot = 1 // no record has the number 1
	firstNumber = 2
)

// hashKey returns the shard of a key, and the hash that determines its slot.
func (x *index) hashKey(key []byte) (uint64, uint32) { return splitHash(maphash.Bytes(x.seed, key)) }

// hashRecord is hashKey for the key of a record, which it does not copy.
func (x *index) hashRecord(r *record) (uint64, uint32) {
	return splitHash(maphash.String(x.seed, r.key()))
}

func splitHash(h uint64) (uint64, uint32) { return h >> (64 - shardBits), uint32(h) }

func (x *index) find(key []byte) *record {
	n, hash := x.hashKey(key)
	table := x.shards[n].slots.Load()
	if table == nil {
		return nil
	}
	mask := uint32(len(*table) - 1)
	for i := hash & mask; ; i = (i + 1) & mask {
		s := (*table)[i].Load()
		if s == freeSlot {
			return nil
		}
		if uint32(s>>32) == hash {
			// The record may be removed meanwhile, and its number be that of another key.
			if r := x.records.at(uint32(s)); r != nil && r.key() == string(key) {
				return r
			}
		}
	}
}

// insert adds a record. The index must not contain its key.
func (x *index) insert(r *record) {
	n, hash := x.hashRecord(r)
	s := &x.shards[n]
	if table := s.slots.Load(); table == nil || 4*(s.used+1) > 3*len(*table) {
		s.rebuild()
	}
	if s.slots.Load().add(slot(hash, x.records.add(r))) {
		s.used++
	}
	s.records++
}

// add stores a slot and reports whether its place was free before.
func (t slots) add(s uint64) bool {
	mask := uint32(len(t) - 1)
	for i := uint32(s>>32) & mask; ; i = (i + 1) & mask {
		if old := t[i].Load(); old == freeSlot || old == removedSlot {
			t[i].Store(s)
			return old == freeSlot
		}
	}
}

// rebuild replaces the table by one without removed records, which is larger if necessary.
// Readers finish their lookups in the old table.
func (s *shard) rebuild() {
	size := shardSlots
	for 2*(s.records+1) > size {
		size *= 2
	}
	table := make(slots, size)
	clear(table) // reading a fresh page before writing it would cost a second page fault: 4 % of a restore
	if old := s.slots.Load(); old != nil {
		for i := range *old {
			if s := (*old)[i].Load(); s != freeSlot && s != removedSlot {
				table.add(s)
			}
		}
	}
	s.used = s.records
	s.slots.Store(&table)
}

func (x *index) remove(r *record) {
	n, hash := x.hashRecord(r)
	shard := &x.shards[n]
	table := *shard.slots.Load()
	mask := uint32(len(table) - 1)
	for i := hash & mask; ; i = (i + 1) & mask {
		s := table[i].Load()
		must(s != freeSlot, "a removed record is in the index")
		if uint32(s>>32) == hash && x.records.at(uint32(s)) == r {
			table[i].Store(removedSlot)
			x.records.remove(uint32(s))
			shard.records--
			return
		}
	}
}

// numbered contains records by number. Records that were created together have neighboring numbers.
type numbered struct {
	chunks atomic.Pointer[[]*recordChunk]

	// Owned by the writer.
	given uint32   // count of distinct record numbers allocated so far
	free  []uint32 // numbers of removed records
}

const chunkRecords = 1 << 9

type recordChunk [chunkRecords]atomic.Pointer[record]

// at returns the record with a number, or nil if there is none.
func (d *numbered) at(number uint32) *record {
	return (*d.chunks.Load())[number/chunkRecords][number%chunkRecords].Load()
}

// add gives r a number.
func (d *numbered) add(r *record) uint32 {
	var number uint32
	if last := len(d.free) - 1; last >= 0 {
		number, d.free = d.free[last], d.free[:last]
	} else {
		number = firstNumber + d.given
		d.given++
	}
	var chunks []*recordChunk
	if all := d.chunks.Load(); all != nil {
		chunks = *all
	}
	if int(number/chunkRecords) == len(chunks) {
		chunks = append(chunks, new(recordChunk))
		d.chunks.Store(new(chunks)) // &chunks would allocate in every call
	}
	chunks[number/chunkRecords][number%chunkRecords].Store(r)
	return number
}

func (d *numbered) remove(number uint32) {
	(*d.chunks.Load())[number/chunkRecords][number%chunkRecords].Store(nil)
	d.free = append(d.free, number)
}
