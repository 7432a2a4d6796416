package mvcc

import (
	"sync/atomic"
)

// oldRoots is a ring buffer of replaced roots, for clients that read an older revision page by
// page. Readers search it while the writer changes it. This is safe because each root
// contains the revisions that it is valid for.
//
// Old roots consist of pointers, so they cost the garbage collector more than anything else of their size. The buffer
// therefore uses its whole limit only while readers search it.
type oldRoots struct {
	ring  [oldRootsMax]atomic.Pointer[oldRoot]
	first atomic.Uint64 // number of the oldest root
	next  atomic.Uint64

	searched atomic.Bool // a reader has called at since the last push

	// Owned by the writer.
	bytes  int64 // size of the nodes that only old roots contain
	demand int64 // bytes that may still be pushed before the buffer counts as unused
}

const (
	oldRootsMax      = 1 << 12
	unusedRootsBytes = 1 << 20 // limit of a buffer that no reader searches
)

type oldRoot struct {
	root     node
	from, to Revision // revisions for which the root is exact
	bytes    int64
}

func (p *oldRoots) push(r *oldRoot, limit int64) {
	p.demand -= r.bytes
	if p.searched.Swap(false) {
		p.demand = limit
	}
	if p.demand <= 0 {
		limit = min(limit, unusedRootsBytes)
	}
	n := p.next.Load()
	p.bytes += r.bytes
	for first := p.first.Load(); first < n && (n-first == oldRootsMax || p.bytes > limit); first++ {
		p.pop()
	}
	p.ring[n%oldRootsMax].Store(r)
	p.next.Store(n + 1)
}

// drop removes the roots that were replaced up to a revision.
func (p *oldRoots) drop(upto Revision) {
	for first := p.first.Load(); first < p.next.Load() && p.ring[first%oldRootsMax].Load().to < upto; first++ {
		p.pop()
	}
}

// pop removes the oldest root.
func (p *oldRoots) pop() {
	p.bytes -= p.ring[p.first.Load()%oldRootsMax].Swap(nil).bytes
	p.first.Add(1)
}

// at returns the root that is exact at a revision, if there is one.
func (p *oldRoots) at(rev Revision) (node, bool) {
	p.searched.Store(true)
	lo, hi := p.first.Load(), p.next.Load()
	for lo < hi {
		mid := lo + (hi-lo)/2
		r := p.ring[mid%oldRootsMax].Load()
		switch {
		case r == nil || r.to < rev: // removed meanwhile, or too old
			lo = mid + 1
		case r.from > rev:
			hi = mid
		default:
			return r.root, true
		}
	}
	return nil, false
}
