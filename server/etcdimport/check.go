package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/format/etcdfile"
	"github.com/kvorum/kvorum/internal/format/etcdwal"
)

// Checked says whether Convert will work on a data directory.
type Checked struct {
	Version          string // of the cluster, without the patch level
	Member           string // name
	Voters, Learners int

	Running bool // etcd uses the directory, so the keys in its database were not read

	DatabaseBytes int64
	NeededBytes   int64 // of free disk space, at most
	FreeBytes     int64 // 0: unknown

	Problems []string // that prevent the conversion, as sentences
}

const (
	// peekAttempts is how often Check reads the files of a running server, which may change meanwhile.
	peekAttempts = 5

	// spareBytes is the disk space for the first log files and the reserve of a member.
	spareBytes = 128 << 20
)

// Check examines the data directory o.From of a stopped or running etcd member, and changes nothing in it. It returns
// an error if the directory cannot be read.
func Check(ctx context.Context, o Options) (Checked, error) {
	c, err := check(ctx, o)
	if !errors.Is(err, etcdwal.ErrInUse) {
		return c, err
	}
	o.peek = true
	for attempt := 0; attempt < peekAttempts && err != nil && ctx.Err() == nil; attempt++ {
		c, err = check(ctx, o)
	}
	return c, err
}

func check(ctx context.Context, o Options) (c Checked, err error) {
	s, err := open(ctx, o)
	if err != nil {
		return c, err
	}
	defer s.close()
	if err := s.checkRequests(); err != nil {
		return c, err
	}
	if !o.peek {
		if err := s.checkKeys(); err != nil {
			return c, fmt.Errorf("read %s: %w", s.database.Name(), err)
		}
	}

	voters := len(s.members.currentVoters())
	c = Checked{
		Version: strings.TrimSuffix(s.facts.version, ".0"), Member: s.member().Name,
		Voters: voters, Learners: len(s.members.all) - voters, Running: o.peek,
		DatabaseBytes: s.file.Size(), NeededBytes: s.neededBytes(), FreeBytes: host.Look(snapDir(o.From)).DiskFree,
	}
	if c.FreeBytes > 0 && c.FreeBytes < c.NeededBytes {
		c.Problems = append(c.Problems, "The disk may be too small: free some space, or defragment etcd.")
	}
	if !s.members.has(s.log.Member) {
		c.Problems = append(c.Problems, "This member was removed, or has not received the data of its cluster yet.")
	}
	if s.lostEntries() && !o.peek && !s.isOnlyVoter() {
		c.Problems = append(c.Problems, "The log ends before the database, so this member cannot vote for the "+
			"takeover: let etcd catch up first.")
	}
	for _, m := range s.members.list() {
		if m.Name == "" && !m.IsLearner && c.Member != "" { // after a restore, no member has a name
			c.Problems = append(c.Problems, fmt.Sprintf("Voter %x has never started: start or remove it first.", m.ID))
		}
	}
	return c, nil
}

// neededBytes estimates the disk space that a conversion needs. In a cluster, a member may have to store both a
// snapshot from another member and the data that it restores from it.
func (s *source) neededBytes() int64 {
	if len(s.members.all) == 1 {
		return s.file.Size() + spareBytes
	}
	return 2*s.file.Size() + spareBytes
}

// checkRequests returns an error if the log has a request that cannot be applied to the database.
func (s *source) checkRequests() error {
	for e, err := range s.log.Entries(s.facts.applied, s.log.Last()) {
		if err != nil {
			return err
		}
		if _, v2 := parseV2Request(e.Data); v2 || e.Membership || len(e.Data) == 0 {
			continue
		}
		q := new(pb.InternalRaftRequest)
		if err = proto.Unmarshal(e.Data, q); err == nil && q.Alarm == nil {
			_, err = commandOf(q)
		}
		if err != nil {
			return fmt.Errorf("entry %d of the log: %w", e.Index, err)
		}
	}
	return nil
}

// checkKeys decodes all versions of all keys in the database.
func (s *source) checkKeys() error {
	return s.file.Pairs(etcdfile.KeyBucket, func(key, value []byte) error {
		_, revisionErr := etcdfile.ParseRevision(key)
		_, pairErr := etcdfile.ParsePair(value)
		return errors.Join(revisionErr, pairErr)
	})
}
