package mvcc

import (
	"math"
	"math/bits"
	"slices"
	"strings"
	"unsafe"
)

// tree contains records in the order of their keys. It is a persistent B+tree: the root in a
// view never changes, because a change copies the nodes on its path. Only nodes that were
// created in the same edit are changed in place, since no view contains them yet.
//
// A leaf marks the records that exist at the revision of the root, and inner nodes count
// them. So counting a range and skipping to its n-th key take O(log n). Records of deleted
// keys remain until a sweep removes them, for reads of older revisions.
type tree struct {
	root node   // *inner or *leaf; nil when there is no record
	edit uint64 // nodes with this number may be changed in place
	cost int64  // size of the nodes that this edit has replaced
}

const (
	leafMax  = 61 // with these, both kinds of node fill 512 bytes
	innerMax = 37
)

type node interface {
	live() int    // records that exist
	depth() uint8 // see inner.deepest
	full() bool
	width() int // records or children
}

type leaf struct {
	edit   uint64
	n      int
	exists uint64 // bit i is set if record[i] exists
	record [leafMax]*record
}

// inner is copied whenever a node below it changes. The keys between its children rarely
// change, so they are in an array of their own, which copies share.
type inner struct {
	edit       uint64
	n          int32
	level      int32                    // leaves are at level 0
	separators *[innerMax]string        // separators[i] is greater than the keys of child i-1 and not greater than those of child i; [0] is not used
	count      [innerMax]uint32         // existing records by child
	child      [innerMax]unsafe.Pointer // to leaves if level is 1, to inner nodes otherwise

	// deepest contains the largest depth of a key by child, or more if that key was removed. Level uses
	// it to skip the keys of a folder that are in no folder below. Without it, a page of a folder with a
	// million keys takes 0.3 s instead of 10 µs (BenchmarkLevel).
	deepest [innerMax]uint8
}

// depthOf returns the number of slashes in a key, at most 255.
func depthOf(key string) uint8 { return uint8(min(strings.Count(key, "/"), math.MaxUint8)) }

// at returns child i.
func (in *inner) at(i int) node {
	if in.level == 1 {
		return (*leaf)(in.child[i])
	}
	return (*inner)(in.child[i])
}

func (in *inner) set(i int, n node) {
	switch n := n.(type) {
	case *leaf:
		in.child[i] = unsafe.Pointer(n)
	case *inner:
		in.child[i] = unsafe.Pointer(n)
	}
}

func (l *leaf) live() int { return bits.OnesCount64(l.exists) }
func (l *leaf) depth() (deepest uint8) {
	for _, r := range l.record[:l.n] {
		deepest = max(deepest, depthOf(r.key()))
	}
	return deepest
}
func (l *leaf) full() bool { return l.n == leafMax }
func (l *leaf) width() int { return l.n }

func (in *inner) live() int {
	sum := 0
	for _, c := range in.count[:in.n] {
		sum += int(c)
	}
	return sum
}
func (in *inner) depth() uint8 { return slices.Max(in.deepest[:in.n]) }
func (in *inner) full() bool   { return in.n == innerMax }
func (in *inner) width() int   { return int(in.n) }

// measure updates what in stores about the records of child i.
func (in *inner) measure(i int) {
	n := in.at(i)
	in.count[i], in.deepest[i] = uint32(n.live()), n.depth()
}

// find returns the index of key in l, and whether l contains it.
func (l *leaf) find(key string) (int, bool) {
	lo, hi := 0, l.n
	for lo < hi {
		mid := int(uint(lo+hi) / 2)
		switch c := strings.Compare(l.record[mid].key(), key); {
		case c < 0:
			lo = mid + 1
		case c > 0:
			hi = mid
		default:
			return mid, true
		}
	}
	return lo, false
}

// find returns the child that key belongs to.
func (in *inner) find(key string) int {
	lo, hi := 1, int(in.n)
	for lo < hi {
		mid := int(uint(lo+hi) / 2)
		if in.separators[mid] <= key {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo - 1
}

// begin starts an edit. Nodes that exist already will not be changed any more.
func (t *tree) begin() {
	t.edit++
	t.cost = 0
}

const nodeBytes = 512

func (t *tree) ownLeaf(l *leaf) *leaf {
	if l.edit == t.edit {
		return l
	}
	t.cost += nodeBytes
	c := *l
	c.edit = t.edit
	return &c
}

func (t *tree) ownInner(in *inner) *inner {
	if in.edit == t.edit {
		return in
	}
	t.cost += nodeBytes
	c := *in
	c.edit = t.edit
	return &c
}

// insert adds a record. The tree must not contain its key.
func (t *tree) insert(r *record) {
	if t.root == nil {
		l := &leaf{edit: t.edit, n: 1, exists: 1}
		l.record[0] = r
		t.root = l
		return
	}
	left, right, separator := t.insertBelow(t.root, r)
	if right == nil {
		t.root = left
		return
	}
	up := &inner{edit: t.edit, level: 1, separators: new([innerMax]string)}
	if in, ok := left.(*inner); ok {
		up.level = in.level + 1
	}
	up.insert(0, left, "")
	up.insert(1, right, separator)
	t.root = up
}

// insertBelow adds a record below n. It returns the node that replaces n, or two nodes and the
// key that separates them.
func (t *tree) insertBelow(n node, r *record) (left, right node, separator string) {
	switch n := n.(type) {
	case *leaf:
		l := t.ownLeaf(n)
		i, found := l.find(r.key())
		must(!found, "an inserted record is not in the tree yet")
		if !l.full() {
			l.insert(i, r)
			return l, nil, ""
		}
		// If the keys arrive in order, leaves are filled completely.
		cut := leafMax / 2
		if i == leafMax {
			cut = leafMax
		}
		next := &leaf{edit: t.edit}
		l.moveTail(next, cut)
		if i > cut || cut == leafMax {
			next.insert(i-cut, r)
		} else {
			l.insert(i, r)
		}
		return l, next, between(l.record[l.n-1].key(), next.record[0].key())

	case *inner:
		in := t.ownInner(n)
		i := in.find(r.key())
		left, right, separator := t.insertBelow(in.at(i), r)
		in.set(i, left)
		if right == nil {
			in.count[i]++
			in.deepest[i] = max(in.deepest[i], depthOf(r.key()))
			return in, nil, ""
		}
		in.measure(i)
		if !in.full() {
			in.insert(i+1, right, separator)
			return in, nil, ""
		}
		cut := innerMax / 2
		if i == innerMax-1 {
			cut = innerMax - 1
		}
		next := &inner{edit: t.edit, level: in.level, separators: new([innerMax]string)}
		up := in.moveTail(next, cut)
		if i+1 > cut {
			next.insert(i+1-cut, right, separator)
		} else {
			in.insert(i+1, right, separator)
		}
		return in, next, up
	}
	panic("tree: unknown node")
}

// between returns a short key that is greater than a and not greater than b.
func between(a, b string) string {
	n := 0
	for n < len(a) && a[n] == b[n] {
		n++
	}
	return b[:n+1]
}

func (l *leaf) insert(i int, r *record) {
	copy(l.record[i+1:l.n+1], l.record[i:l.n])
	l.record[i] = r
	low := uint64(1)<<i - 1
	l.exists = l.exists&low | l.exists&^low<<1 | 1<<i
	l.n++
}

func (l *leaf) remove(i int) {
	copy(l.record[i:], l.record[i+1:l.n])
	l.n--
	l.record[l.n] = nil
	low := uint64(1)<<i - 1
	l.exists = l.exists&low | l.exists>>1&^low
}

// moveTail moves the records from cut on into an empty leaf.
func (l *leaf) moveTail(to *leaf, cut int) {
	to.n = copy(to.record[:], l.record[cut:l.n])
	clear(l.record[cut:l.n])
	to.exists = l.exists >> cut
	l.exists &= 1<<cut - 1
	l.n = cut
}

func (in *inner) insert(i int, child node, separator string) {
	copy(in.child[i+1:in.n+1], in.child[i:in.n])
	copy(in.count[i+1:in.n+1], in.count[i:in.n])
	copy(in.deepest[i+1:in.n+1], in.deepest[i:in.n])
	in.set(i, child)
	in.measure(i)
	keys := in.ownSeparators()
	copy(keys[i+1:in.n+1], keys[i:in.n])
	keys[i] = separator
	in.n++
}

func (in *inner) remove(i int) {
	copy(in.child[i:], in.child[i+1:in.n])
	copy(in.count[i:], in.count[i+1:in.n])
	copy(in.deepest[i:], in.deepest[i+1:in.n])
	keys := in.ownSeparators()
	copy(keys[i:], keys[i+1:in.n])
	in.n--
	in.child[in.n], keys[in.n] = nil, ""
}

// moveTail moves the children from cut on into an empty node and returns the key that
// separates the two.
func (in *inner) moveTail(to *inner, cut int) string {
	to.n = int32(copy(to.child[:], in.child[cut:in.n]))
	copy(to.count[:], in.count[cut:in.n])
	copy(to.deepest[:], in.deepest[cut:in.n])
	copy(to.separators[:], in.separators[cut:in.n])
	clear(in.child[cut:in.n])
	clear(in.ownSeparators()[cut:in.n])
	in.n = int32(cut)
	return to.separators[0]
}

// ownSeparators copies the keys of in before they are changed.
func (in *inner) ownSeparators() *[innerMax]string {
	c := *in.separators
	in.separators = &c
	return in.separators
}

// set changes whether a record exists.
func (t *tree) set(key string, exists bool) { t.root = t.setBelow(t.root, key, exists) }

func (t *tree) setBelow(n node, key string, exists bool) node {
	switch n := n.(type) {
	case *leaf:
		l := t.ownLeaf(n)
		i, found := l.find(key)
		must(found && l.exists>>i&1 == 1 != exists, "set changes whether a record exists")
		l.exists ^= 1 << i
		return l
	case *inner:
		in := t.ownInner(n)
		i := in.find(key)
		in.set(i, t.setBelow(in.at(i), key, exists))
		if exists {
			in.count[i]++
		} else {
			in.count[i]--
		}
		return in
	}
	panic("tree: unknown node")
}

// remove removes a record that does not exist any more.
func (t *tree) remove(key string) {
	t.root = t.removeBelow(t.root, key)
	if t.root.width() == 0 {
		t.root = nil
	}
	for {
		in, ok := t.root.(*inner)
		if !ok || in.n > 1 {
			return
		}
		t.root = in.at(0)
	}
}

func (t *tree) removeBelow(n node, key string) node {
	switch n := n.(type) {
	case *leaf:
		l := t.ownLeaf(n)
		i, found := l.find(key)
		must(found && l.exists>>i&1 == 0, "a removed record is in the tree and does not exist")
		l.remove(i)
		return l
	case *inner:
		in := t.ownInner(n)
		i := in.find(key)
		in.set(i, t.removeBelow(in.at(i), key))
		t.mergeSmall(in, i)
		return in
	}
	panic("tree: unknown node")
}

// mergeSmall removes a child that is empty, and merges a small one with a neighbour if both fit well
// into one node.
func (t *tree) mergeSmall(in *inner, i int) {
	if in.at(i).width() == 0 {
		in.remove(i)
		return
	}
	if i == int(in.n)-1 {
		i--
	}
	if i < 0 {
		return
	}
	switch left := in.at(i).(type) {
	case *leaf:
		right := in.at(i + 1).(*leaf)
		if left.n+right.n > leafMax/2 {
			return
		}
		left = t.ownLeaf(left)
		copy(left.record[left.n:], right.record[:right.n])
		left.exists |= right.exists << left.n
		left.n += right.n
		in.set(i, left)
	case *inner:
		right := in.at(i + 1).(*inner)
		if left.n+right.n > innerMax/2 {
			return
		}
		left = t.ownInner(left)
		copy(left.child[left.n:], right.child[:right.n])
		copy(left.count[left.n:], right.count[:right.n])
		copy(left.deepest[left.n:], right.deepest[:right.n])
		keys := left.ownSeparators()
		copy(keys[left.n:], right.separators[:right.n])
		keys[left.n] = in.separators[i+1]
		left.n += right.n
		in.set(i, left)
	}
	in.count[i] += in.count[i+1]
	in.deepest[i] = max(in.deepest[i], in.deepest[i+1])
	in.remove(i + 1)
}

// rank returns the number of existing records with keys below key.
func rank(n node, key string) int {
	sum := 0
	for n != nil {
		switch at := n.(type) {
		case *leaf:
			i, _ := at.find(key)
			return sum + bits.OnesCount64(at.exists&(1<<i-1))
		case *inner:
			i := at.find(key)
			for _, c := range at.count[:i] {
				sum += int(c)
			}
			n = at.at(i)
		}
	}
	return sum
}

// existing calls visit for the existing records in order, starting with the given rank, until
// it returns false.
func existing(n node, rank int, visit func(*record) bool) bool {
	switch n := n.(type) {
	case *leaf:
		set := n.exists
		for ; rank > 0 && set != 0; rank-- {
			set &= set - 1
		}
		for ; set != 0; set &= set - 1 {
			if !visit(n.record[bits.TrailingZeros64(set)]) {
				return false
			}
		}
	case *inner:
		for i := range int(n.n) {
			if c := int(n.count[i]); rank >= c {
				rank -= c
				continue
			}
			if !existing(n.at(i), rank, visit) {
				return false
			}
			rank = 0
		}
	}
	return true
}

// deeper returns the first existing record from key on whose depth is greater than the given one, or nil. Records
// from end on may be ignored; "" is no end.
func deeper(n node, key, end string, depth uint8) *record {
	switch n := n.(type) {
	case *leaf:
		i, _ := n.find(key)
		for set := n.exists >> i << i; set != 0; set &= set - 1 {
			if r := n.record[bits.TrailingZeros64(set)]; depthOf(r.key()) > depth {
				return r
			}
		}
	case *inner:
		for first, i := n.find(key), n.find(key); i < int(n.n); i++ {
			if i > first && end != "" && n.separators[i] >= end {
				return nil
			}
			if n.count[i] == 0 || n.deepest[i] <= depth {
				continue
			}
			if r := deeper(n.at(i), key, end, depth); r != nil {
				return r
			}
		}
	}
	return nil
}

// ascend calls visit for all records from key on, also those that do not exist, until it
// returns false.
func ascend(n node, key string, visit func(*record) bool) bool {
	switch n := n.(type) {
	case *leaf:
		i, _ := n.find(key)
		for _, r := range n.record[i:n.n] {
			if !visit(r) {
				return false
			}
		}
	case *inner:
		for i := n.find(key); i < int(n.n); i++ {
			if !ascend(n.at(i), key, visit) {
				return false
			}
		}
	}
	return true
}

// build creates a tree from sorted records, and marks those that exist. It fills nodes
// only to three quarters, so that the first puts do not split all of them.
func (t *tree) build(records []*record, exists func(*record) bool) {
	t.begin()
	if len(records) == 0 {
		t.root = nil
		return
	}
	var level []node
	var firsts, lasts []string // first and last key of each node in level
	for chunk := range slices.Chunk(records, leafMax*3/4) {
		l := &leaf{edit: t.edit, n: len(chunk)}
		for i, r := range chunk {
			l.record[i] = r
			if exists(r) {
				l.exists |= 1 << i
			}
		}
		level = append(level, l)
		firsts, lasts = append(firsts, chunk[0].key()), append(lasts, chunk[len(chunk)-1].key())
	}
	for height := int32(1); len(level) > 1; height++ {
		var up []node
		var upFirsts, upLasts []string
		for from := 0; from < len(level); from += innerMax * 3 / 4 {
			to := min(from+innerMax*3/4, len(level))
			in := &inner{edit: t.edit, n: int32(to - from), level: height, separators: new([innerMax]string)}
			for i := range to - from {
				in.set(i, level[from+i])
				in.measure(i)
				if i > 0 {
					in.separators[i] = between(lasts[from+i-1], firsts[from+i])
				}
			}
			up = append(up, in)
			upFirsts, upLasts = append(upFirsts, firsts[from]), append(upLasts, lasts[to-1])
		}
		level, firsts, lasts = up, upFirsts, upLasts
	}
	t.root = level[0]
}
