// Package ordered contains a persistent ordered set: a change returns another set, which shares
// most of its memory with the old one. So a view can keep its set at no cost.
package ordered

import "cmp"

// Element is an element of a set. Compare returns a negative number, 0 or a positive number.
type Element[T any] interface{ Compare(T) int }

// Set is a binary tree of elements, balanced by the sizes of its subtrees. nil is the empty set.
type Set[T Element[T]] struct {
	item        T
	left, right *Set[T]
	size        int
}

// A subtree is at most heavy times as large as its sibling. If it becomes larger, one rotation
// restores the balance, or two if its inner subtree is at least inner times as large as its
// outer one.
const (
	heavy = 3
	inner = 2
)

func (n *Set[T]) Len() int {
	if n == nil {
		return 0
	}
	return n.size
}

// join combines two subtrees that are balanced.
func join[T Element[T]](left *Set[T], item T, right *Set[T]) *Set[T] {
	return &Set[T]{item, left, right, left.Len() + 1 + right.Len()}
}

// balance combines two subtrees that were balanced before one element was added to or removed from
// one of them.
func balance[T Element[T]](left *Set[T], item T, right *Set[T]) *Set[T] {
	l, r := left.Len(), right.Len()
	switch {
	case l+r < 2:
		return join(left, item, right)
	case r > heavy*l:
		if right.left.Len() < inner*right.right.Len() {
			return join(join(left, item, right.left), right.item, right.right)
		}
		m := right.left
		return join(join(left, item, m.left), m.item, join(m.right, right.item, right.right))
	case l > heavy*r:
		if left.right.Len() < inner*left.left.Len() {
			return join(left.left, left.item, join(left.right, item, right))
		}
		m := left.right
		return join(join(left.left, left.item, m.left), m.item, join(m.right, item, right))
	}
	return join(left, item, right)
}

// link combines two sets of any size and an element between them.
func link[T Element[T]](left *Set[T], item T, right *Set[T]) *Set[T] {
	switch {
	case left == nil:
		return right.With(item)
	case right == nil:
		return left.With(item)
	case left.size > heavy*right.size:
		return balance(left.left, left.item, link(left.right, item, right))
	case right.size > heavy*left.size:
		return balance(link(left, item, right.left), right.item, right.right)
	}
	return join(left, item, right)
}

// concat combines two sets. All elements of left are below those of right.
func concat[T Element[T]](left, right *Set[T]) *Set[T] {
	if left == nil || right == nil {
		return cmp.Or(left, right)
	}
	first := right
	for first.left != nil {
		first = first.left
	}
	return link(left, first.item, right.Without(first.item))
}

// Find returns the element equal to item.
func (n *Set[T]) Find(item T) (found T, ok bool) {
	for n != nil {
		switch c := item.Compare(n.item); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.item, true
		}
	}
	return found, false
}

// With adds an element, or replaces the one equal to it.
func (n *Set[T]) With(item T) *Set[T] {
	if n == nil {
		return join(nil, item, nil)
	}
	switch c := item.Compare(n.item); {
	case c < 0:
		return balance(n.left.With(item), n.item, n.right)
	case c > 0:
		return balance(n.left, n.item, n.right.With(item))
	}
	return join(n.left, item, n.right)
}

// Without removes the element equal to item.
func (n *Set[T]) Without(item T) *Set[T] {
	if n == nil {
		return nil
	}
	switch c := item.Compare(n.item); {
	case c < 0:
		return balance(n.left.Without(item), n.item, n.right)
	case c > 0:
		return balance(n.left, n.item, n.right.Without(item))
	case n.left.Len() > n.right.Len():
		last := n.left
		for last.right != nil {
			last = last.right
		}
		return balance(n.left.Without(last.item), last.item, n.right)
	case n.right != nil:
		first := n.right
		for first.left != nil {
			first = first.left
		}
		return balance(n.left, first.item, n.right.Without(first.item))
	}
	return nil
}

// WithoutRun removes a run of consecutive elements. place returns 0 for those, a negative number for the elements below them, and
// a positive one for the others.
func (n *Set[T]) WithoutRun(place func(T) int) *Set[T] {
	if n == nil {
		return nil
	}
	left, right, c := n.left, n.right, place(n.item)
	if c >= 0 {
		left = left.WithoutRun(place)
	}
	if c <= 0 {
		right = right.WithoutRun(place)
	}
	switch {
	case c == 0:
		return concat(left, right)
	case left == n.left && right == n.right:
		return n
	}
	return link(left, n.item, right)
}

// From calls visit for the elements that are not below item, in order, until it returns false.
// It reports whether all calls returned true.
func (n *Set[T]) From(item T, visit func(T) bool) bool {
	if n == nil {
		return true
	}
	c := item.Compare(n.item)
	return (c >= 0 || n.left.From(item, visit)) && (c > 0 || visit(n.item)) && n.right.From(item, visit)
}

// Each calls visit for all elements, in order, until it returns false.
func (n *Set[T]) Each(visit func(T) bool) bool {
	return n == nil || (n.left.Each(visit) && visit(n.item) && n.right.Each(visit))
}

// Build returns a set of sorted elements.
func Build[T Element[T]](items []T) *Set[T] {
	if len(items) == 0 {
		return nil
	}
	m := len(items) / 2
	return join(Build(items[:m]), items[m], Build(items[m+1:]))
}
