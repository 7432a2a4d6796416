package lease

import (
	"iter"
	"strings"
)

// owner is a user and the number of its leases.
type owner struct {
	name   string
	leases int
}

// Compare orders owners by name.
func (o owner) Compare(p owner) int { return strings.Compare(o.name, p.name) }

// OwnedBy returns the number of leases whose owner is a user.
func (s *Set) OwnedBy(user string) int {
	o, _ := s.parts().owners.Find(owner{name: user})
	return o.leases
}

// Owners yields the users that own leases, sorted by name, and how many each owns.
func (s *Set) Owners() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		s.parts().owners.Each(func(o owner) bool { return yield(o.name, o.leases) })
	}
}

// count changes the number of a user's leases in a set that is not shared yet.
func (s *Set) count(user string, change int) {
	if user == "" {
		return
	}
	if o := (owner{user, s.OwnedBy(user) + change}); o.leases > 0 {
		s.owners = s.owners.With(o)
	} else {
		s.owners = s.owners.Without(o)
	}
}

// disown stops counting a lease, if it exists, in a set that is not shared yet.
func (s *Set) disown(id ID) {
	if s.owners != nil {
		l, _ := s.Find(id)
		s.count(l.Owner, -1)
	}
}
