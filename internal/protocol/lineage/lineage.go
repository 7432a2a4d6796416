// Package lineage identifies the line of descent of a cluster's data.
//
// The cluster ID that etcd's clients see is computed from settings, so two clusters with different data can
// share it. A history ID is random. It is committed when a cluster is bootstrapped, and renewed when the cluster
// continues from data that may be incomplete: by a restore, by recover and by --force-new-cluster. Within one
// lineage, a revision always denotes the same change.
package lineage

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
)

// ID identifies a lineage. The zero value means that the lineage is unknown.
type ID [16]byte

// IsZero reports whether the lineage is unknown.
func (id ID) IsZero() bool { return id == ID{} }

// Differs reports whether both lineages are known and are not the same.
func (id ID) Differs(other ID) bool { return !id.IsZero() && !other.IsZero() && id != other }

// String returns 32 hexadecimal digits, or "" for the zero value.
func (id ID) String() string {
	if id.IsZero() {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// ParseID is the inverse of ID.String.
func ParseID(text string) (id ID, err error) {
	b, err := hex.DecodeString(text)
	if err != nil || (len(b) != 0 && len(b) != len(id)) {
		return ID{}, fmt.Errorf("%.40q is not a valid history ID: it must have 32 hexadecimal digits", text)
	}
	copy(id[:], b)
	return id, nil
}

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) (err error) {
	*id, err = ParseID(string(text))
	return err
}

// Ancestor is a lineage that another one continues.
type Ancestor struct {
	ID       ID
	Revision int64 // the last revision that both have in common
}

// AncestorsMax is how many ancestors a Lineage keeps. Older ones are dropped.
const AncestorsMax = 64

// Origin is how a lineage began. The numbers are stored.
type Origin byte

const (
	Bootstrapped Origin = 0 // it began as an empty store
	Upgraded     Origin = 1 // the cluster ran without an ID before
	Restored     Origin = 2 // it began with the data of another lineage, which is an ancestor if it had an ID
)

// Lineage is the ID of a lineage, with the ancestors that it continues.
type Lineage struct {
	ID        ID
	Origin    Origin
	Ancestors []Ancestor // the most recent first; must not be modified
}

// Fork returns a lineage that continues l after a revision. Its ID is not assigned yet.
func (l Lineage) Fork(revision int64) Lineage {
	next := Lineage{Origin: Restored}
	for _, a := range slices.Concat([]Ancestor{{l.ID, revision}}, l.Ancestors) {
		if !a.ID.IsZero() && len(next.Ancestors) < AncestorsMax {
			next.Ancestors = append(next.Ancestors, Ancestor{a.ID, min(a.Revision, revision)})
		}
	}
	return next
}

// Shares returns the last revision that l has in common with a lineage: math.MaxInt64 if that is l's own. ok is
// false if the lineage is unknown or is not an ancestor.
func (l Lineage) Shares(id ID) (revision int64, ok bool) {
	if !id.IsZero() && id == l.ID {
		return math.MaxInt64, true
	}
	for _, a := range l.Ancestors {
		if a.ID == id {
			return a.Revision, true
		}
	}
	return 0, false
}

// Parent returns the lineage that l continues directly, or the zero value.
func (l Lineage) Parent() ID {
	if len(l.Ancestors) == 0 {
		return ID{}
	}
	return l.Ancestors[0].ID
}

const (
	idBytes       = len(ID{})
	headBytes     = idBytes + 1
	ancestorBytes = idBytes + 8
)

// Append appends the encoded lineage: the ID, the origin, then for each ancestor its ID and its revision as 8 bytes,
// big endian. The encoding is stored, and never changes.
func (l Lineage) Append(dst []byte) []byte {
	dst = append(append(dst, l.ID[:]...), byte(l.Origin))
	for _, a := range l.Ancestors {
		dst = binary.BigEndian.AppendUint64(append(dst, a.ID[:]...), uint64(a.Revision))
	}
	return dst
}

var errDamaged = errors.New("damaged history ID")

// Parse is the inverse of Lineage.Append. It does not retain b.
func Parse(b []byte) (Lineage, error) {
	if len(b) < headBytes || (len(b)-headBytes)%ancestorBytes != 0 || len(b) > headBytes+AncestorsMax*ancestorBytes {
		return Lineage{}, errDamaged
	}
	l := Lineage{ID: ID(b), Origin: Origin(b[idBytes])}
	for row := range slices.Chunk(b[headBytes:], ancestorBytes) {
		a := Ancestor{ID(row), int64(binary.BigEndian.Uint64(row[idBytes:]))}
		if a.ID.IsZero() || a.Revision < 0 {
			return Lineage{}, errDamaged
		}
		l.Ancestors = append(l.Ancestors, a)
	}
	return l, nil
}
