// Package lease stores leases: which exist, their granted TTL, and the keys attached to
// them. It has no clock: package leader decides when a lease expires.
//
// L1: a key is attached to at most one lease, the one in its pair.
// L2: a lease with attached keys exists.
// L3: a set never changes; a change returns another set, which shares most of its memory.
package lease

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/ordered"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// ID identifies a lease. 0 is no lease.
type ID int64

// SecondsMax is the longest TTL of a lease.
const SecondsMax = 9_000_000_000

// Lease is the replicated part of a lease.
type Lease struct {
	ID      ID
	Granted int64 // TTL in seconds

	// Remaining is the remaining TTL in seconds at the last checkpoint. It is 0 if
	// there was no checkpoint, or if the lease was renewed since. A new leader starts
	// from it.
	Remaining int64

	// Since is the index of the entry that granted the lease, or 0 if it was granted before format 6 or in another
	// cluster. It distinguishes the lease from an earlier one with the same id.
	Since uint64

	// Owner is the user that granted the lease, or "". It counts for quotas, and gives no rights.
	Owner string
}

// Compare orders leases by their ids.
func (l Lease) Compare(m Lease) int { return cmp.Compare(l.ID, m.ID) }

// Attachment is a key that is attached to a lease.
type Attachment struct {
	Lease ID
	Key   string
}

// Compare orders attachments by lease and key.
func (a Attachment) Compare(b Attachment) int {
	if a.Lease != b.Lease {
		return cmp.Compare(a.Lease, b.Lease)
	}
	return strings.Compare(a.Key, b.Key)
}

// Set contains the leases of a cluster and the attached keys. The nil set is empty.
type Set struct {
	leases      *ordered.Set[Lease]
	attachments *ordered.Set[Attachment]
	owners      *ordered.Set[owner]
}

// Rows receives changes of the table.
type Rows interface {
	Set(key, value []byte)
	Delete(key []byte)
}

func (s *Set) parts() Set {
	if s == nil {
		return Set{}
	}
	return *s
}

// Find returns the lease with an id.
func (s *Set) Find(id ID) (Lease, bool) { return s.parts().leases.Find(Lease{ID: id}) }

// Has reports whether a lease exists.
func (s *Set) Has(id ID) bool {
	_, ok := s.Find(id)
	return ok
}

// Len returns the number of leases.
func (s *Set) Len() int { return s.parts().leases.Len() }

// All yields the leases in the order of their ids.
func (s *Set) All() iter.Seq[Lease] {
	return func(yield func(Lease) bool) { s.parts().leases.Each(yield) }
}

// Keys yields the keys that are attached to a lease, in order.
func (s *Set) Keys(id ID) iter.Seq[string] {
	return func(yield func(string) bool) {
		s.parts().attachments.From(Attachment{Lease: id}, func(a Attachment) bool { return a.Lease == id && yield(a.Key) })
	}
}

// Missing yields the ids that keys are attached to although no lease has them, which L2
// forbids.
func (s *Set) Missing() iter.Seq[ID] {
	return func(yield func(ID) bool) {
		var last ID
		s.parts().attachments.Each(func(a Attachment) bool {
			if a.Lease == last {
				return true
			}
			last = a.Lease
			return s.Has(last) || yield(last)
		})
	}
}

// Size returns the size of all lease rows in bytes. It excludes Since and Owner, so it is the same in all formats.
func (s *Set) Size() int64 { return int64(s.Len()) * (rowKeyBytes + rowValueBytes) }

// Put adds or replaces a lease. Its keys stay attached.
func (s *Set) Put(rows Rows, l Lease) *Set {
	rows.Set(rowKey(l.ID), rowValue(l))
	next := s.parts()
	next.disown(l.ID)
	next.count(l, 1)
	next.leases = next.leases.With(l)
	return &next
}

// Delete removes a lease and detaches its keys. The caller has deleted the keys.
func (s *Set) Delete(rows Rows, id ID) *Set {
	rows.Delete(rowKey(id))
	next := s.parts()
	next.disown(id)
	next.leases = next.leases.Without(Lease{ID: id})
	next.attachments = next.attachments.WithoutRun(func(a Attachment) int { return cmp.Compare(a.Lease, id) })
	return &next
}

// Remove removes a lease whose keys stay attached. The caller deletes them next (L2).
func (s *Set) Remove(rows Rows, id ID) *Set {
	rows.Delete(rowKey(id))
	next := s.parts()
	next.disown(id)
	next.leases = next.leases.Without(Lease{ID: id})
	return &next
}

// Move detaches a key from one lease and attaches it to another; 0 is none.
func (s *Set) Move(key string, from, to ID) *Set {
	if from == to {
		return s
	}
	next := s.parts()
	if from != 0 {
		next.attachments = next.attachments.Without(Attachment{from, key})
	}
	if to != 0 {
		next.attachments = next.attachments.With(Attachment{to, key})
	}
	return &next
}

// A lease's row holds its granted and its remaining seconds, and then Since and Owner unless both are zero.
const (
	rowKeyBytes   = 1 + 8
	rowValueBytes = 8 + 8
)

// rowKey encodes an id such that rows are in the order of ids, also of negative ones.
func rowKey(id ID) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, rowKeyBytes), table.Leases), uint64(id)^1<<63)
}

func rowValue(l Lease) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, rowValueBytes+8+len(l.Owner)), uint64(l.Granted))
	b = binary.BigEndian.AppendUint64(b, uint64(l.Remaining))
	if l.Since != 0 || l.Owner != "" {
		b = append(binary.BigEndian.AppendUint64(b, l.Since), l.Owner...)
	}
	return b
}

func parseRow(key, value []byte) (Lease, error) {
	if len(key) != rowKeyBytes || (len(value) != rowValueBytes && len(value) < rowValueBytes+8) {
		return Lease{}, fmt.Errorf("lease: damaged row %x: %x", key, value)
	}
	l := Lease{
		ID:        ID(binary.BigEndian.Uint64(key[1:]) ^ 1<<63),
		Granted:   int64(binary.BigEndian.Uint64(value)),
		Remaining: int64(binary.BigEndian.Uint64(value[8:])),
	}
	if len(value) > rowValueBytes {
		l.Since, l.Owner = binary.BigEndian.Uint64(value[rowValueBytes:]), string(value[rowValueBytes+8:])
	}
	if l.ID == 0 || l.Granted < 1 || l.Granted > SecondsMax || l.Remaining < 0 || l.Remaining > l.Granted {
		return Lease{}, fmt.Errorf("lease: damaged row %x: %x", key, value)
	}
	return l, nil
}

// Scan calls visit for the leases in a table, in the order of their ids, until it returns
// false.
func Scan(r table.Reader, visit func(Lease) bool) error {
	var failed error
	err := r.Scan([]byte{table.Leases}, []byte{table.Leases + 1}, func(key, value []byte) bool {
		var l Lease
		l, failed = parseRow(key, value)
		return failed == nil && visit(l)
	})
	return cmp.Or(err, failed)
}

// Read reads a lease from a table.
func Read(r table.Reader, id ID) (l Lease, exists bool, err error) {
	key := rowKey(id)
	value, exists, err := r.Get(key)
	if err == nil && exists {
		l, err = parseRow(key, value)
	}
	return l, exists, err
}

var errLeaseMissing = errors.New("lease: a key is attached to a lease that does not exist")

// Load reads the leases from a table. The attachments are not stored with them: the caller
// has read them from the pairs.
func Load(r table.Reader, attachments []Attachment) (*Set, error) {
	var leases []Lease
	err := Scan(r, func(l Lease) bool {
		leases = append(leases, l)
		return true
	})
	if err != nil || len(leases)+len(attachments) == 0 {
		return nil, err
	}
	s := &Set{leases: ordered.Build(leases)}
	for _, l := range leases {
		s.count(l, 1)
	}
	slices.SortFunc(attachments, Attachment.Compare)
	for i, a := range attachments {
		if (i == 0 || attachments[i-1].Lease != a.Lease) && !s.Has(a.Lease) {
			return nil, fmt.Errorf("%w: %x", errLeaseMissing, uint64(a.Lease))
		}
	}
	s.attachments = ordered.Build(attachments)
	return s, nil
}
