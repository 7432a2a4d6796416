package etcdsnapshot

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A file of changes continues a snapshot. It has the same format and contains the history after
// some revision, the leases that it uses, all users and roles, the times at which
// revisions were reached, and what was removed (removals.go).

// timesBucket maps a time in Unix milliseconds to the last revision before it, 8 bytes each.
const timesBucket = etcdfile.TimesBucket

// Mark says that a revision was the newest at some time.
type Mark struct {
	Time     time.Time
	Revision state.Revision
}

// The state may be restored as of a time at which a lease existed that had ended before the file
// was written. Its time to live is not known then, so the file contains one that leaves people the
// time to react. Earlier versions wrote another one.
const (
	endedLeaseSeconds        = 3600
	earlierEndedLeaseSeconds = 60
)

// NewChangesWriter returns a writer for the changes after a revision, up to a snapshot, which
// must stay open. No later revision than after may be compacted. The marks are in order.
func NewChangesWriter(ctx context.Context, s *state.Snapshot, after state.Revision, marks []Mark) (*etcdfile.Writer, error) {
	c, err := newContent(ctx, s, after)
	if err != nil {
		return nil, err
	}
	c.leased = map[state.LeaseID]struct{}{}
	times := func(visit visitor) error {
		for _, m := range marks {
			if err := visit(millis(m.Time), binary.BigEndian.AppendUint64(nil, uint64(m.Revision))); err != nil {
				return err
			}
		}
		return nil
	}
	return etcdfile.NewWriter(c.withoutUnused([]etcdfile.Bucket{
		{Name: etcdfile.AuthBucket, Pairs: c.auth},
		{Name: etcdfile.RoleBucket, Pairs: c.roles},
		{Name: etcdfile.UserBucket, Pairs: c.userRows},
		{Name: etcdfile.KeyBucket, Pairs: c.keys},
		{Name: ownBucket, Pairs: c.own},
		{Name: adminBucket, Pairs: c.adminRecords},
		{Name: authorsBucket, Pairs: c.authors},
		{Name: etcdfile.FormatBucket, Pairs: c.format},
		{Name: liveLeasesBucket, Pairs: c.liveLeases},
		{Name: stampsBucket, Pairs: c.stamps},
		{Name: timesBucket, Pairs: times},
		{Name: etcdfile.LeaseBucket, Pairs: c.usedLeases},
		{Name: etcdfile.MetaBucket, Pairs: c.meta},
	}))
}

func millis(t time.Time) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t.UnixMilli())) }

// usedLeases yields the leases of the written changes.
func (c *content) usedLeases(visit visitor) error {
	ids := slices.SortedFunc(maps.Keys(c.leased), func(a, b state.LeaseID) int {
		return bytes.Compare(leaseKey(a), leaseKey(b))
	})
	for _, id := range ids {
		l, exists, err := c.snapshot.Lease(id)
		if err != nil {
			return err
		}
		row := etcdfile.Lease{ID: int64(id), TTL: l.Granted}
		if !exists {
			row.TTL = endedLeaseSeconds
		}
		if err := visit(leaseKey(id), row.Append(nil)); err != nil {
			return err
		}
	}
	return nil
}

func leaseKey(id state.LeaseID) []byte { return binary.BigEndian.AppendUint64(nil, uint64(id)) }

// LoadChanges passes the leases of a file of changes and the changes with revisions in (after, until]
// to a target that has what they continue.
func LoadChanges(ctx context.Context, f *etcdfile.File, to Target, after, until state.Revision) error {
	if l, ok := to.(*state.Loader); ok {
		to = continued{l}
	}
	return loadChanges(ctx, f, to, after, until)
}

// continued is a Loader whose leases keep their time to live if they have ended since.
type continued struct{ *state.Loader }

func (l continued) AddLease(x state.Lease) error {
	if (x.Granted == endedLeaseSeconds || x.Granted == earlierEndedLeaseSeconds) && l.HasLease(x.ID) {
		return nil
	}
	return l.Loader.AddLease(x)
}

// HashChanges returns a hash of the changes with revisions in (after, to]. Two stores that have
// the same one have the same history there.
func HashChanges(s *state.Snapshot, after, to state.Revision) (uint32, error) {
	hash := crc32.NewIEEE()
	var key, value []byte
	err := s.Changes(after, func(r *state.Record) bool {
		if r.Revision > to {
			return false
		}
		pair := etcdfile.Pair{Key: r.Key, Value: r.Value, Create: int64(r.Create), Version: r.Version, Lease: r.Lease}
		key, value = revisionOf(r).Append(key[:0]), pair.Append(value[:0])
		hash.Write(key)
		hash.Write(value)
		return true
	})
	return hash.Sum32(), err
}

// RevisionAt returns the newest revision that a file of changes had reached at some time, or 0.
func RevisionAt(f *etcdfile.File, at time.Time) (reached state.Revision, err error) {
	end := millis(at)
	err = f.Pairs(timesBucket, func(key, value []byte) error {
		if len(value) == 8 && bytes.Compare(key, end) <= 0 {
			reached = state.Revision(binary.BigEndian.Uint64(value))
		}
		return nil
	})
	return reached, err
}

// TimeOf returns the first time at which a file of changes is known to have reached a revision, or the zero time.
func TimeOf(f *etcdfile.File, revision state.Revision) (reached time.Time, err error) {
	err = f.Pairs(timesBucket, func(key, value []byte) error {
		isMark := len(key) == 8 && len(value) == 8
		if isMark && reached.IsZero() && state.Revision(binary.BigEndian.Uint64(value)) >= revision {
			reached = time.UnixMilli(int64(binary.BigEndian.Uint64(key)))
		}
		return nil
	})
	return reached, err
}
