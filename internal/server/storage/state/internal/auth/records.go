package auth

import (
	"cmp"
	"iter"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Record is an administrative record: a named value of some kind, such as the quota of a prefix.
type Record struct{ Kind, Name, Value string }

// Compare orders records by kind and name.
func (r Record) Compare(s Record) int {
	return cmp.Or(strings.Compare(r.Kind, s.Kind), strings.Compare(r.Name, s.Name))
}

// Limits of records. All records must fit into one command of a cluster that follows.
const (
	kindBytesMax    = 64
	recordBytesMax  = 8 << 10
	recordsBytesMax = 16 << 20
	recordOverhead  = 16
)

func (r Record) size() int { return recordOverhead + len(r.Kind) + len(r.Name) + len(r.Value) }

func (r Record) valid() bool {
	return r.Kind != "" && len(r.Kind) <= kindBytesMax && !strings.Contains(r.Kind, "\x00") && r.size() <= recordBytesMax
}

func (r Record) key() []byte { return append([]byte{table.Auth, 3}, r.Kind+"\x00"+r.Name...) }

// Record returns the value of a record.
func (s *Set) Record(kind, name string) (value string, ok bool) {
	r, ok := s.orEmpty().records.Find(Record{Kind: kind, Name: name})
	return r.Value, ok
}

// Records yields the names and values of the records of a kind, sorted by name.
func (s *Set) Records(kind string) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		s.orEmpty().records.From(Record{Kind: kind}, func(r Record) bool { return r.Kind == kind && yield(r.Name, r.Value) })
	}
}

// AllRecords returns all records, sorted by kind and name.
func (s *Set) AllRecords() []Record { return all(s.orEmpty().records) }

// SetRecord adds or replaces a record.
func (c *Change) SetRecord(r Record) *fault.Fault {
	if !r.valid() {
		return fault.Malformed
	}
	old, exists := c.set.records.Find(r)
	if exists && old == r {
		return nil
	}
	size := c.set.recordBytes + r.size()
	if exists {
		size -= old.size()
	}
	if size > recordsBytesMax {
		return fault.TooManyRecords
	}
	c.set.records, c.set.recordBytes, c.set.revision = c.set.records.With(r), size, c.next
	c.rows = append(c.rows, row{r.key(), append([]byte{}, r.Value...)})
	return nil
}

// DeleteRecord removes a record, if it exists.
func (c *Change) DeleteRecord(kind, name string) {
	if r, ok := c.set.records.Find(Record{Kind: kind, Name: name}); ok {
		c.set.records, c.set.revision = c.set.records.Without(r), c.next
		c.set.recordBytes -= r.size()
		c.rows = append(c.rows, row{r.key(), nil})
	}
}

// ReplaceRecords replaces all records by those of another store, which is not a new revision.
func (c *Change) ReplaceRecords(records []Record) *fault.Fault {
	revision := c.set.revision
	for _, r := range c.set.AllRecords() {
		c.DeleteRecord(r.Kind, r.Name)
	}
	for _, r := range records {
		if f := c.SetRecord(r); f != nil {
			return f
		}
	}
	c.set.revision = revision
	return nil
}
