package ordered

// Rank returns the number of elements below item.
func (n *Set[T]) Rank(item T) (below int) {
	for n != nil {
		if item.Compare(n.item) <= 0 {
			n = n.left
		} else {
			below, n = below+n.left.Len()+1, n.right
		}
	}
	return below
}
