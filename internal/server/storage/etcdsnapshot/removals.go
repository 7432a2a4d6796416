package etcdsnapshot

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A compaction and the end of a lease are not in the history of keys. So a file of changes also contains the compacted
// revision and all leases that exist when it is written. Files of early versions lack them.

// liveLeasesBucket maps a row number, 4 bytes, to leases in the order of their IDs. Each is two uvarints: the difference
// from the previous ID, and the granted TTL. There is always a first row.
const (
	liveLeasesBucket = "kvorumLeases"
	leaseRowBytes    = 64 << 10
)

func (c *content) liveLeases(visit visitor) error {
	var row []byte
	var number uint32
	var previous state.LeaseID
	var failed error
	err := c.snapshot.Leases(func(l state.Lease) bool {
		if len(row) >= leaseRowBytes {
			failed = visit(binary.BigEndian.AppendUint32(nil, number), row)
			row, number = row[:0], number+1
		}
		row = binary.AppendUvarint(binary.AppendUvarint(row, uint64(l.ID-previous)), uint64(l.Granted))
		previous = l.ID
		return failed == nil
	})
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	return visit(binary.BigEndian.AppendUint32(nil, number), row)
}

// HashLeases returns a hash that changes when a lease is granted or ends.
func HashLeases(s *state.Snapshot) (sum [sha256.Size]byte, err error) {
	hash := sha256.New()
	err = (&content{snapshot: s}).liveLeases(func(_, row []byte) error {
		_, err := hash.Write(row)
		return err
	})
	return [sha256.Size]byte(hash.Sum(nil)), err
}

// HasRemovals reports whether a file of changes records compactions and the end of leases.
func HasRemovals(f *etcdfile.File) bool { return slices.Contains(f.Buckets(), liveLeasesBucket) }

// readLiveLeases returns the TTLs of the leases that existed when a file of changes was written.
func readLiveLeases(f *etcdfile.File) (map[state.LeaseID]int64, error) {
	live := map[state.LeaseID]int64{}
	var id state.LeaseID
	return live, f.Pairs(liveLeasesBucket, func(key, row []byte) error {
		for len(row) > 0 {
			step, n := binary.Uvarint(row)
			ttl, m := binary.Uvarint(row[max(n, 0):])
			if n <= 0 || m <= 0 {
				return fmt.Errorf("%w: row %x of the leases", etcdfile.ErrDamaged, key)
			}
			id += state.LeaseID(step)
			live[id], row = int64(ttl), row[n+m:]
		}
		return nil
	})
}

// LoadRemovals applies compactions and the end of leases after all changes were loaded into m. before is the newest
// file that contains nothing newer than the restored state. after is the following file if the state lies within it,
// and otherwise before.
//
// It is not known when, between the two files, a lease ended. Such a lease is kept only if it has keys.
func LoadRemovals(m *state.Machine, l *state.Loader, before, after *etcdfile.File) error {
	if HasRemovals(before) {
		live, err := readLiveLeases(before)
		if err != nil {
			return err
		}
		for id, ttl := range live {
			if before != after && l.HasLease(id) {
				continue // after may have granted it again
			}
			if err := l.AddLease(state.Lease{ID: id, Granted: ttl}); err != nil {
				return err
			}
		}
	}
	if err := l.Commit(); err != nil {
		return err
	}
	view := m.View()
	if HasRemovals(after) {
		if err := removeEndedLeases(view, l, after); err != nil {
			return err
		}
	}
	compacted, err := before.Compacted()
	if err != nil || state.Revision(compacted) <= view.Compacted {
		return err
	}
	return l.Compact(state.Revision(compacted))
}

// removeEndedLeases removes the leases that have no keys and are not in a file of changes.
func removeEndedLeases(view *state.View, l *state.Loader, f *etcdfile.File) error {
	live, err := readLiveLeases(f)
	if err != nil {
		return err
	}
	for lease := range view.Leases() {
		_, keep := live[lease.ID]
		for range view.LeaseKeys(lease.ID) {
			keep = true
			break
		}
		if !keep {
			if err := l.RemoveLease(lease.ID); err != nil {
				return err
			}
		}
	}
	return nil
}
