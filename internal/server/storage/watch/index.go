package watch

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// index finds the subscriptions that contain a key: single keys in a map, ranges
// in an interval tree.
type index struct {
	keys   map[string]*group
	ranges *interval
}

// subscription is the interest of one stream in one span. All cursors of the
// stream with this span share it.
type subscription struct {
	// The first revision of the last batch that was too large for the queue. Owned by the caller of Publish.
	overflowed state.Revision

	stream   *Stream
	key, end string // the span, with etcd's conventions for range_end
	cursors  *cursor
	place    int32 // index in group.subs
	dropped  bool  // events were dropped since the queue was last taken

	// Owned by Next.
	reading     bool  // already among the ranges of the history that is read
	first, last int32 // deliveries in the assembler; none if there are none
}

// group holds the subscriptions to one span, one for each stream.
type group struct {
	subs     []*subscription
	byStream map[*Stream]*subscription // nil until the group exceeds groupScan
}

// groupScan is the size up to which a group is searched linearly.
const groupScan = 8

func newIndex() index { return index{keys: map[string]*group{}} }

func (x *index) empty() bool { return len(x.keys) == 0 && x.ranges == nil }

// find appends the groups that contain a key.
func (x *index) find(dst []*group, key []byte) []*group {
	if g := x.keys[string(key)]; g != nil {
		dst = append(dst, g)
	}
	return x.ranges.stab(dst, key)
}

// add returns the subscription of a stream to a span and creates it if necessary.
func (x *index) add(s *Stream, key, end string) *subscription {
	var g *group
	if end == "" {
		if g = x.keys[key]; g == nil {
			g = new(group)
			x.keys[key] = g
		}
	} else {
		at := &interval{key: key, end: intervalEnd(end)}
		if g = x.ranges.lookup(at); g == nil {
			g = &at.group
			at.rank = rand.Uint32()
			x.ranges = x.ranges.insert(at)
		}
	}
	if found := g.find(s); found != nil {
		return found
	}
	sub := &subscription{stream: s, key: key, end: end, first: none, place: int32(len(g.subs))}
	g.subs = append(g.subs, sub)
	if g.byStream != nil {
		g.byStream[s] = sub
	} else if len(g.subs) > groupScan {
		g.byStream = make(map[*Stream]*subscription, 2*len(g.subs))
		for _, one := range g.subs {
			g.byStream[one.stream] = one
		}
	}
	return sub
}

func (g *group) find(s *Stream) *subscription {
	if g.byStream != nil {
		return g.byStream[s]
	}
	if i := slices.IndexFunc(g.subs, func(one *subscription) bool { return one.stream == s }); i >= 0 {
		return g.subs[i]
	}
	return nil
}

// remove deletes a subscription.
func (x *index) remove(gone *subscription) {
	var g *group
	at := &interval{key: gone.key, end: intervalEnd(gone.end)}
	if gone.end == "" {
		g = x.keys[gone.key]
	} else {
		g = x.ranges.lookup(at)
	}
	last := len(g.subs) - 1
	moved := g.subs[last]
	g.subs[gone.place], moved.place = moved, gone.place
	g.subs[last] = nil
	g.subs = g.subs[:last]
	delete(g.byStream, gone.stream)
	switch {
	case last > 0:
	case gone.end == "":
		delete(x.keys, gone.key)
	default:
		x.ranges = x.ranges.remove(at)
	}
}

// interval is a node of a treap ordered by key, then end. Its random ranks keep
// the tree flat whatever spans clients choose.
type interval struct {
	key, end    string // end "" is after all keys
	max         string // largest end here and below
	rank        uint32 // not lower than those of the children
	left, right *interval
	group       group
}

// intervalEnd converts the end of a range in a request to the end of an interval.
func intervalEnd(end string) string {
	if end == "\x00" {
		return ""
	}
	return end
}

func (n *interval) compare(m *interval) int {
	return cmp.Or(cmp.Compare(n.key, m.key), cmp.Compare(n.end, m.end))
}

func (n *interval) lookup(m *interval) *group {
	for n != nil {
		switch c := m.compare(n); {
		case c == 0:
			return &n.group
		case c < 0:
			n = n.left
		default:
			n = n.right
		}
	}
	return nil
}

// stab appends the groups of all intervals that contain a key.
func (n *interval) stab(dst []*group, key []byte) []*group {
	for n != nil && (n.max == "" || string(key) < n.max) {
		dst = n.left.stab(dst, key)
		if string(key) < n.key {
			break
		}
		if n.end == "" || string(key) < n.end {
			dst = append(dst, &n.group)
		}
		n = n.right
	}
	return dst
}

func (n *interval) insert(m *interval) *interval {
	switch {
	case n == nil:
		m.max = m.end
		return m
	case m.rank > n.rank:
		m.left, m.right = n.split(m)
		return m.updated()
	case m.compare(n) < 0:
		n.left = n.left.insert(m)
	default:
		n.right = n.right.insert(m)
	}
	return n.updated()
}

// split divides a tree into the intervals before m and those after it.
func (n *interval) split(m *interval) (before, after *interval) {
	if n == nil {
		return nil, nil
	}
	if n.compare(m) < 0 {
		n.right, after = n.right.split(m)
		return n.updated(), after
	}
	before, n.left = n.left.split(m)
	return before, n.updated()
}

func (n *interval) remove(m *interval) *interval {
	switch c := m.compare(n); {
	case c == 0:
		return n.left.join(n.right)
	case c < 0:
		n.left = n.left.remove(m)
	default:
		n.right = n.right.remove(m)
	}
	return n.updated()
}

// join merges two trees; all of m comes after n.
func (n *interval) join(m *interval) *interval {
	switch {
	case n == nil:
		return m
	case m == nil:
		return n
	case n.rank >= m.rank:
		n.right = n.right.join(m)
		return n.updated()
	default:
		m.left = n.join(m.left)
		return m.updated()
	}
}

// updated recomputes max after the children have changed.
func (n *interval) updated() *interval {
	n.max = n.end
	for _, child := range [...]*interval{n.left, n.right} {
		endsLater := child != nil && (child.max == "" || child.max > n.max)
		if n.max != "" && endsLater {
			n.max = child.max
		}
	}
	return n
}
