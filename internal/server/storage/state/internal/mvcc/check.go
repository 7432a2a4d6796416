package mvcc

import "slices"

// check verifies that the data structures are consistent. The caller holds the writer's lock.
func (s *Store) check() {
	w := &s.writer
	if w.tree.root == nil {
		return
	}
	last, alive := "", 0
	ascend(w.tree.root, "", func(r *record) bool {
		must(r.key() > last, "records of the tree are in order")
		last = r.key()
		must(s.index.find([]byte(r.key())) == r, "tree and index contain the same records")
		head := r.head.Load()
		if !head.deleted {
			alive++
		}
		must(head.main <= w.revision, "no version is newer than the store")
		dirty := r.marks.Load()&markDirty != 0
		must(dirty || (!head.deleted && !s.undo.hasPrev(head)), "records with several versions or a deletion are marked dirty")
		for v := head; v != nil; {
			p, l := s.undo.prev(v), v.links()
			if p != nil {
				must(p.at().compare(v.at()) < 0, "a version is newer than its predecessor")
				must(l.jump != 0 && l.jump <= l.prev, "jumps lead to the previous version or an older one")
			}
			must(v.deleted == (v.meta().create == 0), "only deletions have no create revision")
			v = p
		}
		return true
	})
	must(alive == w.tree.root.live(), "the tree counts the keys that exist")
	existing(w.tree.root, 0, func(r *record) bool {
		must(!r.head.Load().deleted, "a root contains the keys that exist")
		return true
	})
	must(!slices.Contains(w.dirty, nil), "the list for the next sweep contains records")
}
