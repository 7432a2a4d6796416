// Package plan computes the guarded transactions that apply, copy, move, delete and restore keys. It does no I/O of
// its own: the CLI supplies the keys from the v3 API, and a member supplies them from its view for the console.
//
//	PL1: a transaction fails if a key that it writes has changed since it was read, so it takes effect at most once.
//	PL2: a key appears at most once in a plan, so the changes can be split into transactions at any point.
//	PL3: a move writes all copies before it deletes the first original.
//	PL4: a plan for a folder changes no key below InternalPrefix, unless the folder lies there.
package plan

import (
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

// Key is a stored key. The zero value stands for a key that does not exist.
type Key struct {
	Name     string
	Value    []byte
	Revision int64 // modification revision
	Lease    int64
	Expires  bool // the key, or a directory above it, has a TTL of the v2 API
}

// Exists reports whether the key exists.
func (k Key) Exists() bool { return k.Revision != 0 }

// Owned reports whether the key has a lease or a TTL, and so belongs to a running program.
func (k Key) Owned() bool { return k.Lease != 0 || k.Expires }

// Keys yields existing keys in ascending order, all from one revision. It ends after an error.
type Keys = iter.Seq2[Key, error]

// List returns sorted keys as Keys.
func List(keys []Key) Keys {
	return func(yield func(Key, error) bool) {
		for _, k := range keys {
			if !yield(k, nil) {
				return
			}
		}
	}
}

// ErrCompacted is the error of Keys whose revision is compacted.
var ErrCompacted = errors.New("the revision is compacted")

// Conflict is the reason why a change needs the user's explicit consent.
type Conflict uint8

// The conflicts.
const (
	None      Conflict = iota
	Stale              // the key was changed or deleted since the export
	Differs            // the destination has another value
	Unchecked          // the key does not exist, and the history no longer shows whether it was deleted since the export
)

func (c Conflict) String() string { return [...]string{"", "stale", "differs", "unchecked"}[c] }

// Change writes or deletes one key.
type Change struct {
	Key       string
	Value     []byte
	Before    []byte // the stored value
	Revision  int64  // modification revision of the stored key; 0 if it does not exist
	Lease     int64
	KeepLease bool
	Delete    bool
	Conflict  Conflict
}

func put(name string, value []byte, stored Key) Change {
	return Change{Key: name, Value: value, Before: stored.Value, Revision: stored.Revision}
}

func remove(stored Key) Change {
	return Change{Key: stored.Name, Before: stored.Value, Revision: stored.Revision, Delete: true}
}

// Plan is a list of changes in the order of execution.
type Plan struct {
	Changes  []Change
	Owned    int // keys that are skipped because they have a lease or a TTL
	Expiring int // the number of Owned keys that have a TTL
	Warnings []string
}

// TTLs says what a plan does with keys that have a TTL of the v2 API. A transaction cannot preserve such a TTL.
type TTLs bool

const (
	// ChangeTTLs writes and moves these keys like any others, and warns.
	ChangeTTLs TTLs = false
	// SkipTTLs leaves them unchanged.
	SkipTTLs TTLs = true
)

// skip counts a key that the plan leaves unchanged because of its lease or TTL.
func (p *Plan) skip(expires bool) {
	p.Owned++
	if expires {
		p.Expiring++
	}
}

// A tally counts the keys that one warning is about.
type tally struct {
	keys  int
	first string
}

func (t *tally) addIf(applies bool, key string) {
	if !applies {
		return
	}
	if t.keys == 0 {
		t.first = key
	}
	t.keys++
}

// The warnings about keys that running programs own.
const (
	losesTTL   = "a write removes the TTL of a key, so it may no longer expire"
	losesLease = "a copy removes or replaces the lease of its destination"
)

// warnAbout adds a warning that names the keys of a tally, if there are any.
func (p *Plan) warnAbout(t tally, warning string) {
	switch first := folder.PrintableLine(t.first); {
	case t.keys == 1:
		p.warnf("%s: %s", warning, first)
	case t.keys > 1:
		p.warnf("%s: %s and %d more", warning, first, t.keys-1)
	}
}

// Conflicts returns the keys that have a conflict of one kind.
func (p *Plan) Conflicts(kind Conflict) (keys []string) {
	for i := range p.Changes {
		if p.Changes[i].Conflict == kind {
			keys = append(keys, p.Changes[i].Key)
		}
	}
	return keys
}

// ForReview yields the changes with the most destructive first: conflicts, then deletions, then the rest.
func (p *Plan) ForReview() iter.Seq[Change] {
	rank := func(c *Change) int {
		switch {
		case c.Conflict != None:
			return 0
		case c.Delete:
			return 1
		}
		return 2
	}
	return func(yield func(Change) bool) {
		for wanted := range 3 {
			for i := range p.Changes {
				if rank(&p.Changes[i]) == wanted && !yield(p.Changes[i]) {
					return
				}
			}
		}
	}
}

func (p *Plan) warnf(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

// Folder is the keys that begin with a prefix. A single key is a folder whose only name is "".
type Folder struct {
	Prefix string
	Keys   Keys
}

// Join calls visit, in ascending order, for each name that exists in either folder. Names exclude the prefix.
func Join(left, right Folder, visit func(name string, left, right Key)) error {
	next, stop := iter.Pull2(right.Keys)
	defer stop()
	r, err, more := next()
	// visitWhile visits the keys of right for as long as their names satisfy a condition.
	visitWhile := func(holds func(name string) bool) {
		for ; more && err == nil && holds(r.Name[len(right.Prefix):]); r, err, more = next() {
			visit(r.Name[len(right.Prefix):], Key{}, r)
		}
	}
	for l, failed := range left.Keys {
		if failed != nil {
			return failed
		}
		name := strings.TrimPrefix(l.Name, left.Prefix)
		visitWhile(func(other string) bool { return other < name })
		if err != nil {
			return err
		}
		if !more || r.Name[len(right.Prefix):] != name {
			visit(name, l, Key{})
			continue
		}
		visit(name, l, r)
		r, err, more = next()
	}
	visitWhile(func(string) bool { return true })
	return err
}
