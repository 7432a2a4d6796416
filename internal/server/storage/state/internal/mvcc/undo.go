package mvcc

import (
	"slices"
	"sync/atomic"
)

// undoLog holds the versions that were replaced, in the order of their replacement. They are encoded in large chunks, so
// each takes about 20 bytes instead of 64, and the garbage collector does not visit them.
//
// The writer appends entries, and readers decode them without a lock. An entry never changes: a sweep only marks it as
// removed. Since a compaction removes the versions that were replaced first, the oldest chunks become free as a whole.
type undoLog struct {
	chunks atomic.Pointer[undoChunks] // nil before the first entry

	// Owned by the writer.
	used    int    // bytes of the last chunk that hold entries
	encoded []byte // reused
}

// undoRef is the address of an entry: the number of its chunk times undoChunkBytes, plus its offset. Chunks are numbered
// from 1, so 0 refers to no entry.
type undoRef uint64

const (
	undoChunkBytes = 16 << 10
	undoSlots      = undoChunkBytes / undoEntryMin
)

func (r undoRef) chunk() uint64 { return uint64(r / undoChunkBytes) }
func (r undoRef) offset() int   { return int(r % undoChunkBytes) }

// slot returns a number below undoSlots that differs for all entries of a chunk.
func (r undoRef) slot() int { return r.offset() / undoEntryMin }

// undoChunks is an immutable list of consecutive chunks.
type undoChunks struct {
	first uint64 // number of list[0]
	list  []*undoChunk
}

type undoChunk struct {
	data []byte // undoChunkBytes long, unless a single entry needs more

	// originals holds the versions themselves, by slot, while their replacement is a recent write. Only they can have a
	// cached pair. Watchers share that pair, and the writer depends on it until its batch is committed.
	originals atomic.Pointer[[undoSlots]atomic.Pointer[version]]

	removed [undoSlots / 64]atomic.Uint64 // a bit for each slot

	appends  int // owned by the writer
	removals int // owned by the sweep
}

// chunkOf returns the chunk of an entry, or nil if it was freed or ref is 0.
func (u *undoLog) chunkOf(ref undoRef) *undoChunk {
	all := u.chunks.Load()
	if all == nil || ref.chunk() < all.first {
		return nil
	}
	return all.list[ref.chunk()-all.first]
}

// holder returns the chunk of an entry, or nil if the entry was removed or ref is 0.
func (u *undoLog) holder(ref undoRef) *undoChunk {
	c := u.chunkOf(ref)
	if c == nil || c.removed[ref.slot()/64].Load()>>(ref.slot()%64)&1 != 0 {
		return nil
	}
	return c
}

// links returns the links of an entry, unless it was removed.
func (u *undoLog) links(ref undoRef) (l links, ok bool) {
	c := u.holder(ref)
	if c == nil {
		return links{}, false
	}
	e := undoEntry(c.data[ref.offset():])
	return e.links(), true
}

// version returns the version of an entry, or nil if it was removed.
func (u *undoLog) version(ref undoRef) *version {
	c := u.holder(ref)
	if c == nil {
		return nil
	}
	if originals := c.originals.Load(); originals != nil {
		if v := originals[ref.slot()].Load(); v != nil {
			return v
		}
	}
	e := undoEntry(c.data[ref.offset():])
	return e.version()
}

// append adds an entry for v. If recent is set, readers get v itself until releaseBefore is called for a later chunk.
func (u *undoLog) append(v *version, recent bool) undoRef {
	u.encoded = appendUndoEntry(u.encoded[:0], v)
	all := u.chunks.Load()
	if all == nil || u.used+len(u.encoded) > undoChunkBytes {
		all = u.grow(max(undoChunkBytes, len(u.encoded)))
	}
	last := len(all.list) - 1
	c, ref := all.list[last], undoRef(all.first+uint64(last))*undoChunkBytes+undoRef(u.used)
	u.used += copy(c.data[u.used:], u.encoded)
	c.appends++
	if recent {
		if c.originals.Load() == nil {
			c.originals.Store(new([undoSlots]atomic.Pointer[version]))
		}
		c.originals.Load()[ref.slot()].Store(v)
	}
	return ref
}

// grow adds an empty chunk.
func (u *undoLog) grow(bytes int) *undoChunks {
	next := undoChunks{first: 1}
	if all := u.chunks.Load(); all != nil {
		next = *all
	}
	next.list = append(next.list, &undoChunk{data: make([]byte, bytes)})
	u.chunks.Store(&next)
	u.used = 0
	return &next
}

// releaseBefore frees the originals of the chunk that ends at ref, if there is one. The writer calls it for each entry
// that is no longer recent, in order.
func (u *undoLog) releaseBefore(ref undoRef) {
	if ref == 0 || ref.offset() != 0 {
		return
	}
	if c := u.chunkOf(ref - 1); c != nil {
		c.originals.Store(nil)
	}
}

// remove removes an entry and returns its version, or nil if it was removed before. Only the sweep calls it.
func (u *undoLog) remove(ref undoRef) *version {
	v := u.version(ref)
	if v != nil {
		c := u.chunkOf(ref)
		c.removed[ref.slot()/64].Or(1 << (ref.slot() % 64))
		c.removals++
	}
	return v
}

// trim frees the oldest chunks, as far as all their entries are removed. The sweep calls it with the writer's lock.
func (u *undoLog) trim() {
	all := u.chunks.Load()
	if all == nil {
		return
	}
	n := 0
	for n < len(all.list)-1 && all.list[n].removals == all.list[n].appends {
		n++
	}
	if n > 0 {
		u.chunks.Store(&undoChunks{first: all.first + uint64(n), list: slices.Clone(all.list[n:])})
	}
}
