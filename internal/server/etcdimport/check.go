package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Checked says whether Convert will work on a data directory.
type Checked struct {
	Version          string // etcd's cluster version, without the patch level
	Member           string // the member's name
	Voters, Learners int

	Running bool // etcd uses the directory, so the keys in its database were not read

	DatabaseBytes int64
	NeededBytes   int64 // upper estimate of the required free disk space
	FreeBytes     int64 // 0: unknown

	V2Keys           bool // The store of the v2 API has keys.
	V2Authentication bool // The v2 API requires passwords.

	Problems []string // what prevents the conversion, as sentences
}

// peekAttempts is how often Check reads the files of a running server, which may change meanwhile.
const peekAttempts = 5

// Check examines the data directory o.From of a stopped or running etcd member, and changes nothing in it. It returns
// an error if the directory cannot be read.
func Check(ctx context.Context, o Options) (Checked, error) {
	return CheckSwap(ctx, o, &config.Server{EtcdLayout: true}, nil)
}

// CheckSwap is Check for a server with these settings. Unless dial is nil, it also compares the keys with those of the
// other voters.
func CheckSwap(ctx context.Context, o Options, settings *config.Server, dial DialFunc) (Checked, error) {
	c, err := check(ctx, o, settings, dial)
	if !errors.Is(err, etcdwal.ErrInUse) {
		return c, err
	}
	o.peek = true
	for attempt := 0; attempt < peekAttempts && err != nil && ctx.Err() == nil; attempt++ {
		c, err = check(ctx, o, settings, dial)
	}
	return c, err
}

func check(ctx context.Context, o Options, settings *config.Server, dial DialFunc) (c Checked, err error) {
	s, err := open(ctx, o)
	if err != nil {
		return c, err
	}
	defer s.close()
	r := new(replay)
	if err := s.replay(ctx, o, r, s.log.Last()); err != nil {
		return c, err
	}
	defer r.v2.close()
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
	if c.V2Keys, c.V2Authentication, err = r.v2.describe(); err != nil {
		return c, err
	}
	c.addProblem(checkSpace(o, c.NeededBytes))
	c.addProblem(s.checkName(settings))
	c.addProblem(s.checkContent(settings, r))
	if dial != nil {
		c.addProblem(s.checkVoters(ctx, o, dial))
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

// checkVoters returns an error unless this member may join a takeover, or all other voters respond and most confirm its
// keys.
func (s *source) checkVoters(ctx context.Context, o Options, dial DialFunc) error {
	others := newSurvey(ctx, dial, s.log.Cluster, s.log.Member)
	others.add(s.otherVoters())
	for !others.complete() && ctx.Err() == nil {
		_ = others.next() // It fails only when ctx ends.
	}
	others.close()
	if running := others.running(); len(running) > 0 {
		return s.checkJoin(o.From, running[0])
	}
	for _, m := range s.otherVoters() {
		if _, responds := others.find(m); !responds {
			return fmt.Errorf("voter %s cannot be reached (%s). Start it, or correct the peer certificates", m.label(),
				cmp.Or(strings.Join(others.failures(), "; "), "it is starting, or belongs to another cluster"))
		}
	}
	return s.compareWithVoters(ctx, o.peek, dial)
}

// compareWithVoters compares the keys of this member with those of the other voters, one at a time.
func (s *source) compareWithVoters(ctx context.Context, running bool, dial DialFunc) error {
	remote := func(m etcdMember) hasher { return remoteHasher(dial, s.log.Cluster, cmp.Or(m.PeerURLs...)) }
	own := remote(s.member())
	if !running {
		own = func(_ context.Context, want keyHash) (keyHash, error) {
			h, err := s.file.HashKV(want.Revision)
			if errors.Is(err, etcdfile.ErrCompacted) || errors.Is(err, etcdfile.ErrFuture) {
				err = errIncomparable
			}
			return keyHash{h.Revision, h.Compacted, h.Hash}, err
		}
	}
	var results []compared
	with := comparer{own: rememberNewest(own), serving: true, timeout: s.hashTimeout()}
	for _, m := range s.otherVoters() {
		c, err := with.compare(ctx, remote(m))
		results = append(results, compared{c, m, err})
	}
	return s.verify(results)
}

// addProblem adds an error to Problems, unless it is nil.
func (c *Checked) addProblem(err error) {
	if err == nil {
		return
	}
	text := err.Error()
	if !strings.HasPrefix(text, "etcd") && !strings.HasPrefix(text, "kvorum") {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	c.Problems = append(c.Problems, text+".")
}

// checkKeys decodes all versions of all keys in the database.
func (s *source) checkKeys() error {
	return s.file.Pairs(etcdfile.KeyBucket, func(key, value []byte) error {
		_, revisionErr := etcdfile.ParseRevision(key)
		_, pairErr := etcdfile.ParsePair(value)
		return errors.Join(revisionErr, pairErr)
	})
}
