package mvcc

import (
	"hash/maphash"
	"sync/atomic"
)

// pages remembers where pages of ranges have ended. A client that reads a long range page by page
// stays at the revision of its first page. Once the root of that revision is gone, only a walk over the
// whole range can count what is left, which the response has to say. But the number of keys at a revision
// never changes, so it follows from the page before.
//
// Readers share the slots without locks, and a new page may evict an older one.
type pages struct {
	seed   maphash.Seed
	places [1 << 10]atomic.Pointer[page]
}

// page is the remainder of a range after a page of it was returned.
type page struct {
	at       Revision
	key, end string
	count    int // number of keys in the remainder
}

func (p *pages) place(at Revision, key, end string) *atomic.Pointer[page] {
	var h maphash.Hash
	h.SetSeed(p.seed)
	maphash.WriteComparable(&h, at)
	h.WriteString(key)
	h.WriteByte(0)
	h.WriteString(end)
	return &p.places[h.Sum64()%uint64(len(p.places))]
}

// add remembers the range that remains after the last key of a page.
func (p *pages) add(at Revision, last string, end []byte, count int) {
	next := &page{at, last + "\x00", string(end), count}
	p.place(at, next.key, next.end).Store(next)
}

// count returns the number of keys in a span at a revision, if a page has ended before it.
func (p *pages) count(at Revision, span Span) (n int, known bool) {
	key, end := string(span.Key), string(span.End)
	if x := p.place(at, key, end).Load(); x != nil && x.at == at && x.key == key && x.end == end {
		return x.count, true
	}
	return 0, false
}
