package mvcc

// The versions of a key form a chain, newest first. Its head is in the record, and all others are in the undo log.

// links are the fields of a version that a search of its chain needs.
type links struct {
	main Revision

	// prev is the previous version. jump is that or an older one, so that a chain of n versions can be searched in
	// O(log n). Both are 0 for the first version, and either may refer to a version that a sweep has removed.
	prev, jump undoRef
	reach      uint8 // the jump spans 2^reach - 1 versions
}

// push makes v the newest version of r. For recent, see append.
//
// If the two jumps that start at the replaced version have equal lengths, the jump of v spans both; otherwise it leads
// to the replaced version. The lengths are those of a skew-binary number system.
func (u *undoLog) push(r *record, v *version, recent bool) {
	replaced := r.head.Load()
	prev, first := u.append(replaced, recent), replaced.links()
	if second, ok := u.links(first.jump); ok && second.reach == first.reach {
		v.link(prev, second.jump, first.reach+1)
	} else {
		v.link(prev, prev, 1)
	}
	r.head.Store(v)
}

// prev returns the version before v, or nil.
func (u *undoLog) prev(v *version) *version { return u.version(v.links().prev) }

// hasPrev reports whether there is a version before v.
func (u *undoLog) hasPrev(v *version) bool { return u.holder(v.links().prev) != nil }

// cut ends the chain at v, and returns the newest of the versions that it has lost, or nil.
func (u *undoLog) cut(v *version) *version { return u.remove(v.links().prev) }

// search returns the newest version at a revision, which must be below that of head. It may have been removed.
func (u *undoLog) search(head *version, at Revision) undoRef {
	for l := head.links(); ; {
		if far, ok := u.links(l.jump); ok && far.main > at {
			l = far
		} else if near, ok := u.links(l.prev); ok && near.main > at {
			l = near
		} else {
			return l.prev
		}
	}
}

// visible returns the newest version of r at a revision, or nil.
func (s *Store) visible(r *record, at Revision) *version {
	head := r.head.Load()
	if head.main <= at {
		return head
	}
	return s.undo.version(s.undo.search(head, at))
}

// alive is visible, but returns nil for a deletion.
func (s *Store) alive(r *record, at Revision) *version {
	if v := s.visible(r, at); v != nil && !v.deleted {
		return v
	}
	return nil
}
