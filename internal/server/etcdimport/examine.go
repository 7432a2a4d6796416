package etcdimport

import (
	"context"
	"hash/crc32"
	"os"

	"github.com/kvorum/kvorum/internal/server/restore"
)

// Examine describes the data directory o.From for restore.Best, and changes nothing in it. The revision is not set.
func Examine(ctx context.Context, o Options) restore.Remains {
	r := restore.Remains{Dir: o.From}
	s, err := open(ctx, o)
	r.Err = err
	if err != nil {
		return r
	}
	defer s.close()
	r.Cluster, r.ID, r.Name = s.log.Cluster, s.log.Member, s.member().Name
	r.Index, r.Term, r.Commit = s.log.Last(), s.log.LastTerm(), s.log.Commit
	if info, err := os.Stat(s.database.Name()); err == nil {
		r.Written = info.ModTime()
	}
	r.Voters, r.Sample = s.members.voters, s.sample()
	if s.lostEntries() {
		r.Doubt = "its log ends before its database"
	}
	return r
}

// sample returns the sample of the last requests in the log. etcd has no history ID, but each request has a unique ID.
func (s *source) sample() restore.Sample {
	sample := restore.Sample{Sums: map[int64]uint32{}, Committed: int64(s.log.Commit)}
	last := s.log.Last()
	after := max(max(last, restore.SampleMax)-restore.SampleMax, max(s.log.First(), 1)-1)
	for e, err := range s.log.Entries(after, last) {
		if err != nil { // a snapshot has replaced the entries
			break
		}
		if !e.Membership && len(e.Data) > 0 {
			sample.Sums[int64(e.Index)] = crc32.ChecksumIEEE(e.Data)
		}
	}
	return sample
}
