package rights

import (
	"cmp"
	"fmt"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/coord"
)

// Permission is a range of keys that a role permits to read or write.
type Permission struct {
	Role string
	Keys Range
}

// Range is the keys from From up to, but not including, To. An empty To means that
// it has no end.
type Range struct{ From, To string }

// PrefixRange returns the range of all keys with a prefix.
func PrefixRange(prefix string) Range {
	return RangeOf([]byte(cmp.Or(prefix, lowestKey)), []byte(coord.PrefixEnd(prefix)))
}

// lowestKey is the first possible key. As the end of a range in the v3 API, it means that the range has no end.
const lowestKey = "\x00"

// RangeOf returns the range of a request or a permission of the v3 API.
func RangeOf(key, end []byte) Range {
	switch string(end) {
	case "":
		return Range{string(key), string(key) + "\x00"}
	case lowestKey:
		return Range{From: string(key)}
	}
	return Range{string(key), string(end)}
}

// CoveredBy returns the roles whose permissions cover r without a gap, or the first
// gap. Permissions that touch cover their ranges together.
func (r Range) CoveredBy(permitted []Permission) (roles []string, gap *Range) {
	covered := r.From // all of r before this key is covered
	for {
		// Find the permission that contains the first uncovered key and extends furthest.
		var best *Permission
		gap := Range{covered, r.To}
		for i, p := range permitted {
			extendsFurther := best != nil && best.Keys.To != "" && (p.Keys.To == "" || p.Keys.To > best.Keys.To)
			switch {
			case p.Keys.From > covered:
				if gap.To == "" || p.Keys.From < gap.To {
					gap.To = p.Keys.From
				}
			case p.Keys.To != "" && p.Keys.To <= covered: // the permission ends before the first uncovered key
			case best == nil || extendsFurther:
				best = &permitted[i]
			}
		}
		if best == nil {
			return nil, &gap
		}
		roles = append(roles, best.Role)
		covered = best.Keys.To
		if covered == "" || (r.To != "" && covered >= r.To) {
			return roles, nil
		}
	}
}

// String describes the range for people.
func (r Range) String() string {
	switch {
	case r.To == r.From+"\x00":
		return printer.Excerpt([]byte(r.From))
	case r.To == "" && r.From <= lowestKey:
		return "all keys"
	case r.To == "":
		return "from " + printer.Excerpt([]byte(r.From)) + " on"
	}
	return fmt.Sprintf("[%s, %s)", printer.Excerpt([]byte(r.From)), printer.Excerpt([]byte(r.To)))
}
