package etcdimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/rules/takeover"
)

// hashPath is where etcd serves the hash of its keys on the peer port. A swapped member serves that of its rehearsal.
const hashPath = "/members/hashkv"

const (
	hashTimeout = 10 * time.Minute // etcd reads its whole database for a response.

	// A member may be in the middle of a compaction, so a comparison is tried several times.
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
)

// remoteHasher returns the hasher of the member at a peer URL.
func remoteHasher(dial DialFunc, cluster uint64, address string) hasher {
	return func(ctx context.Context, want keyHash) (keyHash, error) {
		ctx, cancel := context.WithTimeout(ctx, hashTimeout)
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

// compare compares the keys of two members, at the newest revision that both have.
func compare(ctx context.Context, own, other hasher) (c takeover.Comparison, err error) {
	for range compareAttempts {
		c, err = compareOnce(ctx, own, other)
		if !errors.Is(err, errIncomparable) || !pause.For(ctx, compareInterval) {
			break
		}
	}
	return c, err
}

// compareOnce first asks both members for their newest revision, so that it never requests one that they lack. etcd 3.4
// may leave such a request without a response.
func compareOnce(ctx context.Context, own, other hasher) (c takeover.Comparison, err error) {
	began := time.Now()
	theirs, err := other(ctx, keyHash{})
	if err != nil {
		return c, err
	}
	ours, err := own(ctx, keyHash{})
	if err != nil {
		return c, err
	}
	common := keyHash{Revision: min(ours.Revision, theirs.Revision), Compacted: max(ours.Compacted, theirs.Compacted)}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout+10*time.Since(began)) // A compaction may come in between.
	defer cancel()
	sum := func(hash hasher, h keyHash) (_ uint32, err error) {
		if !h.coversSame(common) && common.Revision > common.Compacted {
			h, err = hash(ctx, common)
		}
		if err == nil && !h.coversSame(common) {
			err = errIncomparable
		}
		return h.Sum, err
	}
	theirSum, theirErr := sum(other, theirs)
	ourSum, ourErr := sum(own, ours)
	return takeover.Comparison{Revision: common.Revision, Equal: ourSum == theirSum}, cmp.Or(theirErr, ourErr)
}

// compared is the result of compare for one voter.
type compared struct {
	takeover.Comparison
	member etcdMember
	err    error
}

// errUnconfirmed is wrapped by the error of verify if no voter disputes the data.
var errUnconfirmed = errors.New("too few voters have confirmed the keys of this member")

// verify returns nil if most voters have the same keys as this member, or cannot serve hashes at all.
func (s *source) verify(results []compared) error {
	var comparisons []takeover.Comparison
	var differing, failures []string
	unsupported := false
	for _, r := range results {
		if r.err != nil {
			failures = append(failures, fmt.Sprintf("%s: %v", r.member.label(), r.err))
			unsupported = unsupported || errors.Is(r.err, errNoHashes)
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
	running sync.WaitGroup
	pending map[uint64]chan compared // by member ID; nil once the result is in results
	results []compared
}

// update starts a comparison with each voter that responds, and reports whether all of those have ended.
func (c *comparisons) update(others *survey, voters []etcdMember, own hasher) (complete bool) {
	complete = others.complete()
	for _, m := range voters {
		r, responds := others.find(m)
		result, started := c.pending[m.ID]
		if responds && !started && r.servesHashes() {
			result = make(chan compared, 1)
			c.pending[m.ID] = result
			other := remoteHasher(others.dial, others.cluster, r.from)
			c.running.Go(func() { result <- c.await(others.ctx, m, own, other) })
		}
		select {
		case one := <-result:
			c.results, c.pending[m.ID] = append(c.results, one), nil
		default:
			if responds && result != nil {
				complete = false
			}
		}
	}
	return complete
}

// await repeats a comparison while the other member is unreachable or still converting.
func (c *comparisons) await(ctx context.Context, m etcdMember, own, other hasher) compared {
	for {
		result, err := compare(ctx, own, other)
		switch {
		case errors.Is(err, errIncomparable), errors.Is(err, errNoHashes):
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
