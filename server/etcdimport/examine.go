package etcdimport

import (
	"context"
	"hash/crc32"
	"os"

	"github.com/kvorum/kvorum/server/restore"
)

// Examine describes the data directory o.From for restore.Best, and changes nothing in it. The revision is not set.
func Examine(ctx context.Context, o Options) restore.Remains {
	r := restore.Remains{Dir: o.From}
	s, err := open(ctx, o)
	if r.Err = err; err != nil {
		return r
	}
	defer s.close()
	r.Cluster, r.ID, r.Name = s.log.Cluster, s.log.Member, s.member().Name
	r.Index, r.Term, r.Commit = s.log.Last(), s.log.LastTerm(), s.log.Commit
	if info, err := os.Stat(s.database.Name()); err == nil {
		r.Written = info.ModTime()
	}
	var voters []uint64
	for _, m := range s.facts.members {
		if !m.IsLearner {
			voters = append(voters, m.ID)
		}
	}
	r.Voters = [][]uint64{voters}
	switch settled := s.sample(&r); {
	case r.Index < s.facts.applied:
		r.Doubt = "its log ends before its database"
	case !settled || len(voters) == 0:
		// No quorum can be counted: the only voter that is listed is one that no directory has.
		r.Voters, r.Doubt = [][]uint64{{0}}, "its log may change the members that its database lists"
	}
	return r
}

// sample sets the sample of the last requests in the log. etcd has no history ID, but each request has a unique ID.
// It reports whether the database contains every change of the members in the log.
func (s *source) sample(r *restore.Remains) (settled bool) {
	r.Sample = restore.Sample{Sums: map[int64]uint32{}, Committed: int64(s.log.Commit)}
	recent := max(r.Index, restore.SampleMax) - restore.SampleMax
	after := max(min(recent, s.facts.applied), max(s.log.First(), 1)-1)
	settled = after <= s.facts.applied
	for e, err := range s.log.Entries(after, r.Index) {
		switch {
		case err != nil: // a snapshot has replaced the entries
			return r.Index <= s.facts.applied
		case e.Membership:
			settled = settled && e.Index <= s.facts.applied
		case e.Index > recent && len(e.Data) > 0:
			r.Sample.Sums[int64(e.Index)] = crc32.ChecksumIEEE(e.Data)
		}
	}
	return settled
}
