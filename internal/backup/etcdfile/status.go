package etcdfile

import (
	"errors"
	"hash/crc32"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Status describes a file as etcdutl does.
type Status struct {
	Hash     uint32 `json:"hash"`     // CRC-32C of all buckets
	Revision int64  `json:"revision"` // revision of the last change
	Keys     int    `json:"totalKey"` // number of live keys
	Size     int64  `json:"totalSize"`
	Version  string `json:"version"` // storage version; empty before etcd 3.6
}

// Status reads all buckets.
func (f *File) Status() (Status, error) {
	s := Status{Size: int64(f.meta.pages) * int64(f.meta.pageBytes)}
	keys := map[string]struct{}{}
	for _, bucket := range f.names {
		s.Hash = crc32.Update(s.Hash, castagnoli, []byte(bucket))
		err := f.Pairs(bucket, func(key, value []byte) error {
			s.Hash = crc32.Update(crc32.Update(s.Hash, castagnoli, key), castagnoli, value)
			switch {
			case bucket == MetaBucket && string(key) == string(StorageVersion):
				s.Version = string(value)
			case bucket == KeyBucket:
				at, err := ParseRevision(key)
				if err != nil {
					return err
				}
				pair, err := ParsePair(value)
				if err != nil {
					return err
				}
				s.Revision = at.Main
				if at.Deleted {
					delete(keys, string(pair.Key))
				} else {
					keys[string(pair.Key)] = struct{}{}
				}
			}
			return nil
		})
		if err != nil {
			return s, err
		}
	}
	s.Keys = len(keys)
	return s, nil
}

// Compacted returns the compacted revision, or -1. Changes below it may still be in the
// file.
func (f *File) Compacted() (at int64, err error) {
	at = -1
	err = f.Pairs(MetaBucket, func(key, value []byte) error {
		if string(key) != string(FinishedCompaction) && string(key) != string(ScheduledCompaction) {
			return nil
		}
		mark, err := ParseRevision(value)
		at = max(at, mark.Main)
		return err
	})
	return at, err
}

// HashKV is the hash of the history up to a revision, as etcd's method of this name returns
// it.
type HashKV struct {
	Hash      uint32 `json:"hash"`
	Revision  int64  `json:"hashRevision"`
	Compacted int64  `json:"compactRevision"`
}

// Errors of HashKV, with the texts of etcd.
var (
	ErrCompacted = errors.New("mvcc: required revision has been compacted")
	ErrFuture    = errors.New("mvcc: required revision is a future revision")
)

// HashKV returns the hash of a revision; 0 is the newest.
func (f *File) HashKV(revision int64) (h HashKV, err error) {
	if h.Compacted, err = f.Compacted(); err != nil {
		return h, err
	}
	newest := max(h.Compacted, 1)
	err = f.Pairs(KeyBucket, func(key, _ []byte) error {
		at, err := ParseRevision(key)
		newest = max(newest, at.Main)
		return err
	})
	h.Revision = revision
	if revision == 0 {
		h.Revision = newest
	}
	switch {
	case err != nil:
		return h, err
	case h.Revision < h.Compacted:
		return h, ErrCompacted
	case h.Revision > newest:
		return h, ErrFuture
	}

	// Of what is compacted, etcd hashes the pairs that exist at the revision, or, if there
	// are none, those that existed at the compacted revision.
	kept, err := f.existing(h.Revision)
	if err == nil && len(kept) == 0 {
		kept, err = f.existing(h.Compacted)
	}
	if err != nil {
		return h, err
	}
	h.Hash = crc32.Checksum([]byte(KeyBucket), castagnoli)
	err = f.Pairs(KeyBucket, func(key, value []byte) error {
		at, err := ParseRevision(key)
		if err != nil || at.Main > h.Revision {
			return err
		}
		if at.Main <= h.Compacted {
			pair, err := ParsePair(value)
			if err != nil || kept[string(pair.Key)] != at {
				return err
			}
		}
		h.Hash = crc32.Update(crc32.Update(h.Hash, castagnoli, key), castagnoli, value)
		return nil
	})
	return h, err
}

// existing returns the keys that exist at a revision, with the places of their pairs.
func (f *File) existing(revision int64) (map[string]Revision, error) {
	keys := map[string]Revision{}
	err := f.Pairs(KeyBucket, func(key, value []byte) error {
		at, err := ParseRevision(key)
		if err != nil || at.Main > revision {
			return err
		}
		pair, err := ParsePair(value)
		if at.Deleted {
			delete(keys, string(pair.Key))
		} else {
			keys[string(pair.Key)] = at
		}
		return err
	})
	return keys, err
}
