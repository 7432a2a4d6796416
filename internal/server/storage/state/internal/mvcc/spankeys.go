package mvcc

// spanKeys iterates over the keys that exist in a span at a revision. All lists use it.
//
// The tree keeps the records of deleted keys until a sweep, and there may be millions. A root that is exact for the
// revision marks and counts the keys that exist, so the iterator skips the others at no cost. Without such a root, it has
// to examine each record from the start of the span until its caller stops.
type spanKeys struct {
	view View
	span Span
	at   Revision

	// If ranked is set, the keys are the n existing records of root from the rank first on, and span is not used.
	ranked   bool
	root     node
	first, n int
}

// keysOf returns the iterator for a span. It takes O(log n).
func (v View) keysOf(span Span, at Revision) spanKeys {
	k := spanKeys{view: v, span: span, at: at}
	if span.one() { // the hash index is faster than the tree
		return k
	}
	if k.root, k.ranked = v.rootAt(at); k.ranked {
		k.first, k.n = bounds(k.root, span)
	}
	return k
}

// each calls visit for the keys in order, until it returns false. If a sweep overtakes the revision, keys may be missing,
// so the caller has to check the floor afterwards.
func (k spanKeys) each(visit func(*record, *version) bool) {
	switch s := k.view.store; {
	case k.ranked:
		k.eachRanked(visit)
	case k.span.one():
		if h, exists := k.view.hitOf(k.span.Key, k.at); exists {
			visit(h.record, h.version)
		}
	case k.view.root != nil:
		end, open := string(k.span.End), k.span.open()
		ascend(k.view.root, string(k.span.Key), func(r *record) bool {
			if !open && r.key() >= end {
				return false
			}
			x := s.alive(r, k.at)
			return x == nil || visit(r, x)
		})
	}
}

func (k spanKeys) eachRanked(visit func(*record, *version) bool) {
	s, left := k.view.store, k.n
	if left == 0 {
		return
	}
	existing(k.root, k.first, func(r *record) bool {
		x := s.alive(r, k.at)
		if x == nil {
			must(Revision(s.floor.Load()) > k.at, "K1: a root contains the keys that exist")
			return false
		}
		left--
		return visit(r, x) && left > 0
	})
}
