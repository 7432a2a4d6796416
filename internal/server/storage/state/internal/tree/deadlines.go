package tree

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/ordered"
)

// Deadline is the time at which a node is removed. Key is a file, or the marker of a
// directory, which is removed with everything below it.
type Deadline struct {
	At  int64 // in nanoseconds since 1970
	Key string
}

// Compare orders deadlines by time.
func (d Deadline) Compare(e Deadline) int {
	return cmp.Or(cmp.Compare(d.At, e.At), strings.Compare(d.Key, e.Key))
}

// Deadlines is the set of all deadlines. It never changes: a change returns another set.
// The nil set is empty.
//
// The set is only an index. A deadline is stored in the key's note, the metadata that a v2
// request keeps beside the version that it writes (TR1).
type Deadlines struct {
	set *ordered.Set[Deadline]
}

func (d *Deadlines) all() *ordered.Set[Deadline] {
	if d == nil {
		return nil
	}
	return d.set
}

// All yields the deadlines, the earliest first.
func (d *Deadlines) All() iter.Seq[Deadline] {
	return func(yield func(Deadline) bool) { d.all().Each(yield) }
}

// With returns the set with the deadline of a key, which it reads from the encoded note. If the
// key does not expire, the set is unchanged.
func (d *Deadlines) With(key, note string) *Deadlines {
	if at := deadlineIn(key, note); at != 0 {
		return &Deadlines{d.all().With(Deadline{at, key})}
	}
	return d
}

// Without returns the set without the deadline of a key. note belongs to the version that is
// being replaced or deleted.
func (d *Deadlines) Without(key, note string) *Deadlines {
	if at := deadlineIn(key, note); at != 0 {
		return &Deadlines{d.all().Without(Deadline{at, key})}
	}
	return d
}

func deadlineIn(key, encoded string) int64 {
	n, err := parseNote(encoded, len(key))
	must(err == nil, "stored notes can be decoded")
	return n.deadline
}

// Expires reports whether a key, or a directory above it, has a deadline.
func Expires(keys mvcc.View, key []byte) bool {
	has := func(key []byte) bool { return noteOf(keys.Get(key), len(key)).deadline != 0 }
	for i, ancestors := 1, 0; i < len(key) && ancestors <= ancestorsBytesMax; i++ {
		if key[i] == '/' {
			if ancestors += i; has(key[:i+1]) {
				return true
			}
		}
	}
	return has(key)
}

// DeadlineLoader collects deadlines while the table is loaded.
type DeadlineLoader struct {
	found []Deadline
	err   error
}

// Add adds the deadline in the note of a key, if there is one.
func (l *DeadlineLoader) Add(key, encoded string) {
	n, err := parseNote(encoded, len(key))
	switch {
	case err != nil:
		l.err = fmt.Errorf("%w at %q: %x", err, key, encoded)
	case n.deadline != 0:
		l.found = append(l.found, Deadline{n.deadline, key})
	}
}

// Deadlines returns all deadlines that were added.
func (l *DeadlineLoader) Deadlines() (*Deadlines, error) {
	if l.err != nil || len(l.found) == 0 {
		return nil, l.err
	}
	slices.SortFunc(l.found, Deadline.Compare)
	return &Deadlines{ordered.Build(l.found)}, nil
}
