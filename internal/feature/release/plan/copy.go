package plan

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

// Copied is the plan for a copy or move.
type Copied struct {
	Plan
	Writes int // the number of copies; they are the first changes
}

// Mode selects what Copy does with the originals.
type Mode uint8

const (
	// Duplicate keeps the originals. The copies have no leases.
	Duplicate Mode = iota
	// Move deletes the originals. The copies take over their leases.
	Move
	// MoveAway is Move for another cluster, where the leases do not exist. The caller sends the deletions to the source.
	MoveAway
)

// Copy plans to copy or move the keys of one folder to another. ttls applies to the originals of a move.
//
// Keys that are already equal are written too. Watchers of the destination see every copy, and only that write (PL1)
// keeps a move from deleting an original whose copy another client has deleted meanwhile.
func Copy(from, to Folder, mode Mode, ttls TTLs) (*Copied, error) {
	p := &Copied{}
	var deletions []Change
	var expiring, leased, internal tally
	err := Join(from, to, func(name string, source, stored Key) {
		if !source.Exists() {
			return
		}
		if IsInternal(to.Prefix+name, to.Prefix) || (mode != Duplicate && IsInternal(source.Name, from.Prefix)) {
			internal.addIf(true, source.Name)
			return
		}
		movesTTL := mode != Duplicate && source.Expires
		if movesTTL && ttls == SkipTTLs {
			p.skip(true)
			return
		}
		c := put(to.Prefix+name, source.Value, stored)
		if mode == Move {
			c.Lease = source.Lease
		}
		if stored.Exists() && !bytes.Equal(stored.Value, source.Value) {
			c.Conflict = Differs
		}
		expiring.addIf(movesTTL || stored.Expires, c.Key)
		leased.addIf(stored.Lease != 0 && stored.Lease != c.Lease, c.Key)
		p.Changes = append(p.Changes, c)
		if mode != Duplicate {
			deletions = append(deletions, remove(source))
		}
	})
	p.warnAbout(expiring, losesTTL)
	p.warnAbout(leased, losesLease)
	p.warnAbout(internal, sparesInternal)
	if err == nil && mode == Move {
		err = checkDisjoint(p.Changes, deletions)
	}
	p.Writes, p.Changes = len(p.Changes), append(p.Changes, deletions...)
	return p, err
}

// checkDisjoint enforces PL2 for two sorted lists. They can overlap if selected keys are moved to a subfolder.
func checkDisjoint(puts, deletions []Change) error {
	for len(puts) > 0 && len(deletions) > 0 {
		switch key := puts[0].Key; strings.Compare(key, deletions[0].Key) {
		case -1:
			puts = puts[1:]
		case 1:
			deletions = deletions[1:]
		default:
			return InvalidError(fmt.Sprintf("%s is both moved and replaced", folder.PrintableLine(key)))
		}
	}
	return nil
}

// CheckApart returns an error unless a key or a whole folder can be copied to another name within one cluster.
func CheckApart(from, to string, isFolder bool) error {
	switch {
	case from == to:
		return InvalidError("both names are " + from)
	case isFolder && (strings.HasPrefix(to, from) || strings.HasPrefix(from, to)):
		return InvalidError(fmt.Sprintf("%s and %s contain each other", from, to))
	}
	return nil
}

// InvalidError reports an operation that cannot be planned as it was requested.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }
