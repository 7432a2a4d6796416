package auth

import (
	"iter"
	"math"
	"strconv"
)

// Kinds of records whose name is that of a user.
const (
	SuspendedKind = "suspended-user" // the value is empty
	DeletedKind   = "deleted-user"   // the time of the deletion in milliseconds since 1970, in decimal
	UserQuotaKind = "user-quota"
)

// deletionsMax is how many deleted users are remembered.
const deletionsMax = 10_000

// Suspended reports whether a user is suspended.
func (s *Set) Suspended(user string) bool {
	_, suspended := s.Record(SuspendedKind, user)
	return suspended
}

// Deleted returns when a user with a name was last deleted, in milliseconds since 1970, if that is remembered.
func (s *Set) Deleted(user string) (at int64, ok bool) {
	value, ok := s.Record(DeletedKind, user)
	if ok {
		at, _ = strconv.ParseInt(value, 10, 64)
	}
	return at, ok
}

// RecordDeletion removes the records of a deleted user. Unless at is 0, it remembers that time instead, and forgets
// the oldest deletion if there are too many.
func (c *Change) RecordDeletion(user string, at int64) {
	c.DeleteRecord(SuspendedKind, user)
	c.DeleteRecord(UserQuotaKind, user)
	if at == 0 {
		return
	}
	// A deletion must not fail because there is no room for its record.
	_ = c.SetRecord(Record{DeletedKind, user, strconv.FormatInt(at, 10)})
	n, oldest, oldestAt := 0, "", int64(math.MaxInt64)
	for name, value := range c.set.Records(DeletedKind) {
		if at, _ := strconv.ParseInt(value, 10, 64); at < oldestAt {
			oldest, oldestAt = name, at
		}
		n++
	}
	if n > deletionsMax {
		c.DeleteRecord(DeletedKind, oldest)
	}
}

// Records is Set.Records, including the changes so far.
func (c *Change) Records(kind string) iter.Seq2[string, string] {
	return c.set.Records(kind)
}
