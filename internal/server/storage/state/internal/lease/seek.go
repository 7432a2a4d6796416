package lease

import "math"

// KeyFrom returns the first key of a lease that is not below from.
func (s *Set) KeyFrom(id ID, from string) (key string, ok bool) {
	s.parts().attachments.From(Attachment{id, from}, func(a Attachment) bool {
		key, ok = a.Key, a.Lease == id
		return false
	})
	return key, ok
}

// Attached returns the number of keys of all leases.
func (s *Set) Attached() int { return s.parts().attachments.Len() }

// KeyCount returns the number of keys of a lease, in O(log n).
func (s *Set) KeyCount(id ID) int {
	all := s.parts().attachments
	end := all.Len()
	if id < math.MaxInt64 {
		end = all.Rank(Attachment{Lease: id + 1})
	}
	return end - all.Rank(Attachment{Lease: id})
}
