// Package permission reads the permissions of a user, and compares them with ranges of keys.
package permission

import (
	"cmp"

	clientv3 "go.etcd.io/etcd/client/v3"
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
	return RangeOf([]byte(cmp.Or(prefix, LowestKey)), []byte(clientv3.GetPrefixRangeEnd(prefix)))
}

// LowestKey is the first possible key. As the end of a range in the v3 API, it means that the range has no end.
const LowestKey = "\x00"

// RangeOf returns the range of a request or a permission of the v3 API.
func RangeOf(key, end []byte) Range {
	switch string(end) {
	case "":
		return Range{string(key), string(key) + "\x00"}
	case LowestKey:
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
