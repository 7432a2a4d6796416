package auth

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
	"strings"
)

// Range is the keys from From up to, but not including, To. An empty To means that
// it has no end.
type Range struct{ From, To string }

// Key returns the range of a single key.
func Key(key string) Range { return Range{key, key + "\x00"} }

// RangeOf returns the range of a request. In etcd's API an empty end means the key
// alone, and a zero byte no end. A request whose end is not above its key finds
// nothing; it needs the rights for its key.
func RangeOf(key, end []byte) Range {
	r, ok := permissionRange(key, end)
	if !ok {
		return Key(string(key))
	}
	return r
}

// PermissionRange returns the range of a permission, or false if it is not valid.
func PermissionRange(key, end []byte) (Range, bool) {
	if len(key) == 0 {
		return Range{}, false
	}
	return permissionRange(key, end)
}

func permissionRange(key, end []byte) (Range, bool) {
	switch {
	case len(end) == 0:
		return Key(string(key)), true
	case len(end) == 1 && end[0] == 0:
		return Range{From: string(key)}, true
	}
	return Range{string(key), string(end)}, string(end) > string(key)
}

// HasKeyEnd reports whether the range of a single key is given with its end.
func HasKeyEnd(key, end []byte) bool { return string(end) == string(key)+"\x00" && len(key) > 0 }

// Bounds returns the key and the end of the range as etcd's API has them.
func (r Range) Bounds() (key, end []byte) {
	switch r.To {
	case "":
		return []byte(r.From), []byte{0}
	case r.From + "\x00":
		return []byte(r.From), nil
	}
	return []byte(r.From), []byte(r.To)
}

// compareEnds compares the ends of ranges, of which the empty one is the greatest.
func compareEnds(a, b string) int {
	switch {
	case a == b:
		return 0
	case a == "":
		return 1
	case b == "":
		return -1
	}
	return strings.Compare(a, b)
}

// cover is a union of ranges: sorted, and with a gap between each two.
//
// Every request looks up its key in a cover. A binary search of a thousand ranges compares ten strings that are
// scattered in memory. Searching the contiguous integers in heads avoids most of those comparisons, which saves 40 of
// 105 ns.
type cover struct {
	ranges []Range
	prefix string   // common prefix of all From keys
	heads  []uint64 // for each range, the eight bytes of From that follow prefix
}

func newCover(ranges []Range) (c cover) {
	slices.SortFunc(ranges, func(a, b Range) int { return cmp.Or(strings.Compare(a.From, b.From), compareEnds(a.To, b.To)) })
	for _, r := range ranges {
		if n := len(c.ranges); n > 0 && (c.ranges[n-1].To == "" || r.From <= c.ranges[n-1].To) {
			if compareEnds(r.To, c.ranges[n-1].To) > 0 {
				c.ranges[n-1].To = r.To
			}
			continue
		}
		c.ranges = append(c.ranges, r)
	}
	if len(c.ranges) > 0 {
		c.prefix = commonPrefix(c.ranges[0].From, c.ranges[len(c.ranges)-1].From)
	}
	for _, r := range c.ranges {
		c.heads = append(c.heads, head([]byte(r.From[len(c.prefix):])))
	}
	return c
}

func commonPrefix(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

// head returns the first eight bytes of text as a big-endian integer, padded with zeros. A smaller result implies a
// smaller text, but equal results do not imply equal texts.
func head(text []byte) uint64 {
	if len(text) >= 8 {
		return binary.BigEndian.Uint64(text)
	}
	var padded [8]byte
	copy(padded[:], text)
	return binary.BigEndian.Uint64(padded[:])
}

// last returns the last range that begins at key or before it, or false if there is none.
func (c *cover) last(key []byte) (r Range, ok bool) {
	above := len(c.ranges) // the first range that begins after key
	if n := len(c.prefix); len(key) >= n && string(key[:n]) == c.prefix {
		h := head(key[n:])
		above, ok = slices.BinarySearch(c.heads, h)
		if ok {
			equal := c.ranges[above:]
			above += sort.Search(len(equal), func(i int) bool { return equal[i].From > string(key) })
		}
	} else if string(key) < c.prefix {
		above = 0
	}
	if above == 0 {
		return r, false
	}
	return c.ranges[above-1], true
}

// contains reports whether all of r is in the union.
func (c *cover) contains(r Range) bool {
	in, ok := c.last([]byte(r.From))
	return ok && compareEnds(r.To, in.To) <= 0
}

// containsKey is contains(Key(key)) without making the range. It compares with operators,
// for which the key is not copied.
func (c *cover) containsKey(key []byte) bool {
	in, ok := c.last(key)
	return ok && (in.To == "" || string(key) < in.To)
}
