package etcdimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/server/takeover"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// hashPath is where etcd serves the hash of its keys on the peer port. A swapped member serves that of its rehearsal.
const hashPath = "/members/hashkv"

const (
	// etcd reads its whole database for a hash. This is a lower bound: 2,500 pages a second from a disk, without a cache.
	hashBytesPerSecond = 10 << 20

	// hashTimeoutMax is the time for 8 GiB, the largest database that etcd recommends.
	hashTimeoutMax = (8 << 30) / hashBytesPerSecond * time.Second

	// A compaction between the two hashes of a comparison makes them incomparable. The next attempt waits until etcd has
	// committed its batch, which it does every 100 ms by default. The third allows for a member that was behind.
	compareAttempts = 3
	compareInterval = 100 * time.Millisecond
)

// keyHash is etcd's hash of the history up to a revision, after a compaction. In a request, Revision 0 means the newest,
// and etcd ignores Compacted.
type keyHash struct {
	Revision  int64  `json:"revision"`
	Compacted int64  `json:"compact_revision"`
	Sum       uint32 `json:"hash"`
}

func (h keyHash) coversSame(other keyHash) bool {
	return h.Revision == other.Revision && max(h.Compacted, 0) == max(other.Compacted, 0)
}

// A hasher returns a hash of a member's keys, which may cover other revisions than were requested.
type hasher func(ctx context.Context, want keyHash) (keyHash, error)

var (
	errIncomparable = errors.New("the members have no revision in common that can be compared")
	errNoHashes     = errors.New("this version of etcd does not serve hashes to its peers")

	// etcd hashes no revision at or below a compaction, unless that revision is its newest. The swap continues without
	// this comparison. etcd has changed, so this member will adopt a newer log, and compare all keys with its owner's.
	errCompactedAtNewest = errors.New("etcd was compacted at the newest revision of this member, and has changed since")
)

// hashTimeout returns the longest time that another member is expected to need for a hash of its keys.
func (s *source) hashTimeout() time.Duration {
	return pollTimeout + time.Duration(s.file.Size()/hashBytesPerSecond)*time.Second
}

// remoteHasher returns the hasher of the member at a peer URL.
func remoteHasher(dial DialFunc, cluster uint64, address string) hasher {
	return func(ctx context.Context, want keyHash) (keyHash, error) {
		ctx, cancel := context.WithTimeout(ctx, hashTimeoutMax)
		defer cancel()
		peer := newPeerClient(dial, cluster, address)
		defer peer.close()
		response, err := peer.get(ctx, hashPath, want)
		if err != nil {
			return keyHash{}, err
		}
		defer response.Body.Close()
		switch response.StatusCode {
		case http.StatusOK:
		case http.StatusServiceUnavailable:
			return keyHash{}, errors.New("the member has not converted its data yet")
		case http.StatusNotFound:
			return keyHash{}, errNoHashes
		default:
			return keyHash{}, errIncomparable
		}
		var got struct {
			keyHash
			Header struct{ Revision int64 }
		}
		if json.NewDecoder(io.LimitReader(response.Body, responseBytesMax)).Decode(&got) != nil {
			return keyHash{}, errIncomparable
		}
		got.Revision = cmp.Or(got.Revision, want.Revision, got.Header.Revision)
		return got.keyHash, nil
	}
}

// A comparer compares the keys of this member with those of others.
//
// etcd applies no writes while it hashes, so each member should hash once. A member that serves clients is probably
// ahead, and is asked for this member's newest revision. Any other may be behind, and is asked for its own, to which
// this member's hash adapts. Only a wrong guess costs a second hash.
type comparer struct {
	own     hasher
	serving bool  // etcd has a quorum
	upTo    int64 // the newest revision to compare; 0 means no limit

	// timeout limits a request for a given revision. etcd 3.4 never responds if it lacks that revision.
	timeout time.Duration
}

// compare compares the keys at the newest revision that both members have.
func (c comparer) compare(ctx context.Context, other hasher) (takeover.Comparison, error) {
	for attempt := 1; ; attempt++ {
		result, final, err := c.compareOnce(ctx, other)
		if final || !errors.Is(err, errIncomparable) || attempt == compareAttempts || !pause.For(ctx, compareInterval) {
			return result, err
		}
	}
}

// compareOnce is one attempt of compare. final is set if another one cannot succeed.
func (c comparer) compareOnce(ctx context.Context, other hasher) (_ takeover.Comparison, final bool, err error) {
	var none takeover.Comparison
	ours, err := c.own(ctx, keyHash{Revision: c.upTo})
	if err != nil {
		return none, false, err
	}
	theirs, err := keyHash{}, errIncomparable
	if c.serving && ours.Revision > ours.Compacted {
		theirs, err = c.hashAt(ctx, other, ours)
	}
	if errors.Is(err, errIncomparable) {
		theirs, err = other(ctx, keyHash{})
	}
	switch {
	case err != nil:
		return none, false, err
	case theirs.Compacted == ours.Revision && theirs.Revision > ours.Revision:
		return none, true, errCompactedAtNewest
	case theirs.Compacted > ours.Revision:
		return none, true, errIncomparable
	}

	common := keyHash{Revision: min(ours.Revision, theirs.Revision), Compacted: max(ours.Compacted, theirs.Compacted)}
	sum := func(hash hasher, h keyHash) (_ uint32, err error) {
		if !h.coversSame(common) && common.Revision > common.Compacted {
			h, err = c.hashAt(ctx, hash, common)
		}
		if err == nil && !h.coversSame(common) {
			err = errIncomparable
		}
		return h.Sum, err
	}
	theirSum, theirErr := sum(other, theirs)
	ourSum, ourErr := sum(c.own, ours)
	return takeover.Comparison{Revision: common.Revision, Equal: ourSum == theirSum}, false, cmp.Or(theirErr, ourErr)
}

// hashAt requests the hash of a revision, and treats a missing response as a refusal.
func (c comparer) hashAt(ctx context.Context, hash hasher, want keyHash) (keyHash, error) {
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	h, err := hash(limited, keyHash{Revision: want.Revision, Compacted: want.Compacted})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = errIncomparable
	}
	return h, err
}

// rememberNewest returns a hasher that requests the newest hash only once.
func rememberNewest(hash hasher) hasher {
	var newest keyHash
	return func(ctx context.Context, want keyHash) (h keyHash, err error) {
		if want.Revision == 0 && newest.Revision != 0 {
			return newest, nil
		}
		if h, err = hash(ctx, want); err == nil && (want.Revision == 0 || want.Revision == newest.Revision) {
			newest = h
		}
		return h, err
	}
}

// compared is the result of compare for one voter.
type compared struct {
	takeover.Comparison
	member etcdMember
	err    error
}

// errUnconfirmed is wrapped by the error of verify if no voter disputes the data.
var errUnconfirmed = errors.New("too few voters have confirmed the keys of this member")

// verify returns nil if most voters have the same keys as this member, or if none disputes them and etcd cannot
// serve a hash to compare.
func (s *source) verify(results []compared) error {
	var comparisons []takeover.Comparison
	var differing, failures []string
	unsupported := false
	for _, r := range results {
		if r.err != nil {
			failures = append(failures, fmt.Sprintf("%s: %v", r.member.label(), r.err))
			unsupported = unsupported || errors.Is(r.err, errNoHashes) || errors.Is(r.err, errCompactedAtNewest)
			continue
		}
		comparisons = append(comparisons, r.Comparison)
		if !r.Equal {
			differing = append(differing, r.member.label())
		}
	}
	voters := s.members.currentVoters()
	switch verdict := takeover.Verify(len(voters), slices.Contains(voters, s.log.Member), comparisons); {
	case verdict == takeover.Disputed:
		return fmt.Errorf("the keys of this member differ from those of %s, so its database may be damaged. Swap an "+
			"intact member before this one", strings.Join(differing, " and "))
	case verdict == takeover.Unconfirmed && !unsupported:
		return fmt.Errorf("%w (%s). Make sure that etcd runs on all members and has caught up, and try again",
			errUnconfirmed, cmp.Or(strings.Join(failures, "; "), "they do not respond"))
	}
	return nil
}

// otherVoters returns the voters with which this member compares its keys.
func (s *source) otherVoters() []etcdMember {
	return slices.DeleteFunc(s.members.list(), func(m etcdMember) bool { return m.IsLearner || m.ID == s.log.Member })
}

// comparisons compares a rehearsal with each other voter in the background. Only one goroutine may call its methods.
type comparisons struct {
	log     *slog.Logger
	timeout time.Duration // see comparer
	running sync.WaitGroup
	pending map[uint64]chan compared // by member ID; nil once the result is in results
	results []compared

	narrowed map[uint64]int64 // by member ID: the revision at which narrow has repeated the comparison
}

// update starts a comparison with each voter that responds, and reports whether all of those have ended. Only one etcd
// member hashes at a time, so that the others keep applying writes.
func (c *comparisons) update(others *survey, voters []etcdMember, own hasher) (complete bool) {
	complete = others.complete()
	hashing := slices.ContainsFunc(voters, func(m etcdMember) bool {
		r, _ := others.find(m)
		return r.program == etcd && c.pending[m.ID] != nil
	})
	for _, m := range voters {
		r, responds := others.find(m)
		result, started := c.pending[m.ID]
		if responds && !started {
			if r.program == etcd && hashing {
				complete = false
				continue
			}
			hashing = hashing || r.program == etcd
			result = c.start(others, m, r, own)
		}
		select {
		case one := <-result:
			c.record(one)
		default:
			if responds && result != nil {
				complete = false
			}
		}
	}
	return complete && !c.narrow(others, own)
}

// record stores the result of a comparison. That of a repetition counts only if it shows an earlier difference.
func (c *comparisons) record(one compared) {
	c.pending[one.member.ID] = nil
	switch i := slices.IndexFunc(c.results, func(r compared) bool { return r.member.ID == one.member.ID }); {
	case i < 0:
		c.results = append(c.results, one)
	case one.err == nil && !one.Equal:
		c.results[i] = one
	}
}

// narrow repeats the comparison with each swapped member that differs, at the revision of a voter that agrees but is behind.
// It reports whether it has started one.
//
// That voter cannot settle a difference beyond its own revision, and cannot catch up once etcd has stopped. Without the
// repetition, one damaged member would keep an intact one with the newest log from ever taking over.
func (c *comparisons) narrow(others *survey, own hasher) (started bool) {
	agreed := int64(math.MaxInt64)
	for _, one := range c.results {
		if one.err == nil && one.Equal {
			agreed = min(agreed, one.Revision)
		}
	}
	for _, one := range c.results {
		differsLater := one.err == nil && !one.Equal && one.Revision > agreed
		r, responds := others.find(one.member)
		if differsLater && c.narrowed[one.member.ID] != agreed && responds && r.program != etcd {
			c.narrowed[one.member.ID], started = agreed, true
			c.start(others, one.member, r, own)
		}
	}
	return started
}

// start starts the comparison with a voter that has sent a response.
func (c *comparisons) start(others *survey, m etcdMember, r response, own hasher) chan compared {
	result := make(chan compared, 1)
	c.pending[m.ID] = result
	with := comparer{own: own, serving: r.program == etcd && len(others.etcdQuorum()) > 0, upTo: c.narrowed[m.ID], timeout: c.timeout}
	if with.serving {
		c.log.Info("comparing the keys with another member, which applies no writes meanwhile", "member", m.label())
	}
	other := remoteHasher(others.dial, others.cluster, r.from)
	c.running.Go(func() { result <- c.await(others.ctx, m, with, other) })
	return result
}

// await repeats a comparison while the other member is unreachable or still converting.
func (c *comparisons) await(ctx context.Context, m etcdMember, with comparer, other hasher) compared {
	for {
		result, err := with.compare(ctx, other)
		switch {
		case errors.Is(err, errIncomparable), errors.Is(err, errNoHashes), errors.Is(err, errCompactedAtNewest):
			c.log.Warn("could not compare the keys with another member", "member", m.label(), "error", err)
		case err != nil:
			if pause.For(ctx, compareInterval) {
				continue
			}
		case !result.Equal:
			c.log.Warn("another member has different keys", "member", m.label(), "revision", result.Revision)
		}
		return compared{result, m, err}
	}
}
