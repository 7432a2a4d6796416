package lease

import (
	"iter"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// owner is a user and the number of its leases in each class.
type owner struct {
	name   string
	leases [keyspace.LeaseClasses]int
}

func (o owner) total() (n int) {
	for _, leases := range o.leases {
		n += leases
	}
	return n
}

// Compare orders owners by name.
func (o owner) Compare(p owner) int { return strings.Compare(o.name, p.name) }

// OwnedBy returns the number of leases whose owner is a user.
func (s *Set) OwnedBy(user string) int {
	o, _ := s.parts().owners.Find(owner{name: user})
	return o.total()
}

// OwnedIn returns the number of a user's leases in one class.
func (s *Set) OwnedIn(user string, class keyspace.QuotaClass) int {
	o, _ := s.parts().owners.Find(owner{name: user})
	return o.leases[class]
}

// Owners yields the users that own leases, sorted by name, and how many each owns.
func (s *Set) Owners() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		s.parts().owners.Each(func(o owner) bool { return yield(o.name, o.total()) })
	}
}

// count changes the number of leases of a lease's owner, in a set that is not shared yet.
func (s *Set) count(l Lease, change int) {
	if l.Owner == "" {
		return
	}
	o, _ := s.parts().owners.Find(owner{name: l.Owner})
	o.name = l.Owner
	o.leases[keyspace.ClassOfLease(int64(l.ID))] += change
	if o.total() > 0 {
		s.owners = s.owners.With(o)
	} else {
		s.owners = s.owners.Without(o)
	}
}

// disown stops counting a lease, if it exists, in a set that is not shared yet.
func (s *Set) disown(id ID) {
	if s.owners != nil {
		l, _ := s.Find(id)
		s.count(l, -1)
	}
}
