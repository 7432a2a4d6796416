package member

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callChecksums is a call to any member. Request: the format of the caller's state, 4 bytes, and the revision at which
// keys are compared, or 0, 8 bytes, big endian. Response: for each checksum its index, revision, compacted revision and
// value, 8 bytes each, big endian. Only versions that predate the RaiseFormat command read the format: in later
// versions, all members have the same format at a given index.
const callChecksums = "sums"

const checksumBytes = 4 * 8

// checksums compares the data of the members.
type checksums struct {
	*node
	hashSeconds *metric.Histogram
}

// tasks returns the leader's tasks that find members with different data. The arguments are the intervals between
// comparisons of all keys, and of the keys after a compaction; 0 disables one.
func (c checksums) tasks(corruptCheck, compactHashCheck time.Duration) []leader.Task {
	compare := leader.Comparison{View: c.view, Checksums: c.of, Propose: c.propose, Log: c.log}
	tasks := []leader.Task{compare.Run}
	compare.Timeout = hashTimeout
	if corruptCheck > 0 {
		compare.Name, compare.Interval = "periodic corruption check", corruptCheck
		compare.At = func() state.Revision { return c.view().Revision }
		tasks = append(tasks, compare.Run)
	}
	if compactHashCheck > 0 {
		compare.Name, compare.Interval = "compaction hash check", compactHashCheck
		var last state.Revision
		compare.At = func() state.Revision {
			compacted := c.view().Compacted
			if compacted <= last {
				return 0
			}
			last = compacted
			return compacted
		}
		tasks = append(tasks, compare.Run)
	}
	return tasks
}

// hashTimeout is how long a member may take to hash all its keys.
const hashTimeout = time.Minute

// of returns the checksums of a member, which may be this one.
func (c checksums) of(ctx context.Context, id state.MemberID, at state.Revision) (leader.Checksums, error) {
	if uint64(id) == c.id {
		return c.own(ctx, at)
	}
	body := binary.BigEndian.AppendUint32(nil, c.view().Format)
	body = binary.BigEndian.AppendUint64(body, uint64(at))
	response, err := c.call(ctx, id, callChecksums, body)
	if err != nil {
		return nil, err
	}
	if len(response)%checksumBytes != 0 {
		return nil, fault.Malformed
	}
	sums := leader.Checksums{}
	for one := range slices.Chunk(response, checksumBytes) {
		u := func(i int) uint64 { return binary.BigEndian.Uint64(one[8*i:]) }
		sums[leader.ComparedAt{Index: state.Index(u(0)), Revision: state.Revision(u(1)), Compacted: state.Revision(u(2))}] = u(3)
	}
	return sums, nil
}

func (c checksums) handleChecksums(ctx context.Context, _ uint64, body []byte) ([]byte, error) {
	if len(body) != 4+8 {
		return nil, fault.Malformed
	}
	sums, err := c.own(ctx, state.Revision(binary.BigEndian.Uint64(body[4:])))
	if err != nil {
		return nil, err
	}
	response := make([]byte, 0, len(sums)*checksumBytes)
	for place, sum := range sums {
		for _, x := range []uint64{uint64(place.Index), uint64(place.Revision), uint64(place.Compacted), sum} {
			response = binary.BigEndian.AppendUint64(response, x)
		}
	}
	return response, nil
}

// hashedKeys is the ComparedAt.Compacted value for a hash of keys that is independent of compaction. A real
// compacted revision is at least -1.
const hashedKeys state.Revision = -2

// own returns the stored checksums of this member. If at is not 0 and can
// still be read, they include the hash of the keys at that revision.
func (c checksums) own(ctx context.Context, at state.Revision) (leader.Checksums, error) {
	if c.view().Revision < at {
		if err := c.replica.Barrier(ctx); err != nil {
			return nil, err
		}
	}
	view := c.view()
	sums := leader.Checksums{}
	if view.Index == 0 || c.witness {
		return sums, nil // this member waits for a snapshot, or never has data
	}
	for _, mark := range view.Checksums() {
		sums[leader.ComparedAt{Index: mark.Index}] = mark.Checksum
	}
	if at == 0 {
		return sums, nil
	}
	began := time.Now()
	hash, err := view.HashPairsUntil(ctx.Err, at)
	c.hashSeconds.Observe(time.Since(began).Seconds())
	switch {
	case errors.Is(err, fault.Compacted), errors.Is(err, fault.FutureRevision):
	case err != nil:
		return nil, err
	default:
		sums[leader.ComparedAt{Revision: at, Compacted: hashedKeys}] = uint64(hash)
	}
	return sums, nil
}

// compareWithPeers returns an error if the data of this member differs from that
// of the other members. It skips members that do not respond or are known to be
// corrupt.
func (c checksums) compareWithPeers(ctx context.Context) error {
	view := c.view()
	own, err := c.own(ctx, view.Revision)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startComparisonTimeout)
	defer cancel()
	self := c.self()
	wrong, split, _ := leader.FindDifferent(view.Members(), func(id state.MemberID) (leader.Checksums, error) {
		if id == self {
			return own, nil
		}
		if view.Corrupt(id) {
			return nil, nil
		}
		sums, err := c.of(ctx, id, view.Revision)
		if err != nil {
			c.log.Warn("could not compare data with another member", "member-id", fmt.Sprintf("%x", uint64(id)), "error", err)
		}
		return sums, err
	})
	if split || slices.Contains(wrong, self) {
		return fmt.Errorf("%x found data inconsistency with peers: this member does not start; %s", c.id,
			rejoinAdvice)
	}
	return nil
}

// startComparisonTimeout is how long other members may take to answer a member
// that starts.
const startComparisonTimeout = 7 * time.Second
