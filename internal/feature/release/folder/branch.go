package folder

import (
	"iter"
	"strconv"
	"strings"
)

// A branch is a key or a folder in a List, seen as a part of a tree. It holds only indexes.
type branch struct {
	*List
	from, to int
	skip     int  // length of the folder's prefix in each name, in bytes
	leaf     bool // the branch is the single key at index from
}

func (l *List) root() branch { return branch{List: l, to: len(l.keys)} }

// childAt returns the child of a folder that begins with the key at index i.
func (b branch) childAt(i int) (name string, child branch) {
	name, _, isFolder := strings.Cut(b.name(i)[b.skip:], "/")
	if !isFolder {
		return name, branch{List: b.List, from: i, to: i + 1, leaf: true}
	}
	end := b.search(i, b.to, b.skip, name+"0") // "0" follows "/"
	return name, branch{List: b.List, from: i, to: end, skip: b.skip + len(name) + 1}
}

// child returns the key with a name, or else the folder.
func (b branch) child(name string) (child branch, found bool) {
	if b.leaf {
		return child, false
	}
	for _, first := range []string{name, name + "/"} {
		if i := b.search(b.from, b.to, b.skip, first); i < b.to {
			if next, child := b.childAt(i); next == name {
				return child, true
			}
		}
	}
	return child, false
}

// kind returns list for a folder other than the root whose children are named 0, 1, 2 and so on.
func (b branch) kind() kind {
	switch {
	case b.leaf:
		return scalar
	case b.skip == 0 || !b.isList():
		return mapping
	}
	return list
}

func (b branch) isList() bool {
	index := 0
	for range b.children(mapping) {
		if _, found := b.child(strconv.Itoa(index)); !found {
			return false
		}
		index++
	}
	return true
}

// children yields the children of a mapping in key order, and those of a list in index order.
func (b branch) children(k kind) iter.Seq2[string, branch] {
	return func(yield func(string, branch) bool) {
		for i, index := b.from, 0; k != scalar && i < b.to; index++ {
			name, child := b.childAt(i)
			i = child.to
			if k == list {
				name = strconv.Itoa(index)
				child, _ = b.child(name)
			}
			if !yield(name, child) {
				return
			}
		}
	}
}

// weight returns an upper bound on the number of nodes in a branch, but stops counting above limit.
func (b branch) weight(limit int) (sum int) {
	if b.leaf {
		return 1
	}
	for i := b.from; i < b.to && sum <= limit; i++ {
		sum += 1 + strings.Count(b.name(i)[b.skip:], "/")
	}
	return sum + 1
}

// tree builds the nodes of a branch.
func (b branch) tree() *node {
	n := &node{kind: b.kind()}
	if b.leaf {
		n.text = b.value(b.from)
	}
	for name, child := range b.children(n.kind) {
		n.fields = append(n.fields, field{name, child.tree()})
	}
	return n
}

// InListOrder returns sorted names with the elements of each list in the order of their indexes, so that l/2
// precedes l/10. A list is a folder whose names are 0, 1, 2 and so on.
func InListOrder(names []string) (ordered []string) {
	var l List
	for _, name := range names {
		l.keys = append(l.keys, listed{name, len(name)})
	}
	var visit func(b branch, depth int)
	visit = func(b branch, depth int) {
		if b.to-b.from <= 10 || depth == depthMax {
			ordered = append(ordered, names[b.from:b.to]...)
			return
		}
		k := mapping
		if b.isList() {
			k = list
		}
		for _, child := range b.children(k) {
			visit(child, depth+1)
		}
	}
	visit(l.root(), 0)
	return ordered
}
