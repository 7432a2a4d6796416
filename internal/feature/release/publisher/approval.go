package publisher

import (
	"context"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
)

// approvalInterval is the time between the publisher's reads of its record while it awaits an approval.
const approvalInterval = time.Second

// Approve lets the running rollout pass the manual stage in which it waits (RO10). A release or stage other than 0 in
// expected must match, so that a person approves only what they have seen.
func (f Folder) Approve(ctx context.Context, user string, expected Approved) (none Approved, err error) {
	s, err := f.ReadState(ctx)
	if err != nil {
		return none, err
	}
	if s.Rollout == nil {
		return none, conflictf("no rollout of %q is running", f.Prefix)
	}
	now := Approved{s.Rollout.Release, s.Rollout.Stage}
	if (expected.Release != 0 && expected.Release != now.Release) || (expected.Stage != 0 && expected.Stage != now.Stage) {
		return none, conflictf("the rollout is now in stage %d of release %d, so nothing was approved", now.Stage, now.Release)
	}
	r, revision, err := f.ReadRecord(ctx, now.Release)
	if err != nil {
		return none, err
	}
	if !r.AwaitsApproval(now.Stage) {
		return none, conflictf("stage %d of release %d is not waiting for approval: only a manual stage does, once its "+
			"machines have applied the candidate", now.Stage, now.Release)
	}
	r.Approvals = append(r.Approvals, release.Approval{Stage: now.Stage, User: user, Time: time.Now().UTC().Truncate(time.Millisecond)})

	permission := txn.Nested(mayWrite(f.Prefix, f.Prefix)) // an approval leads to a write of the folder
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	response, err := f.Store.KV.Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{f.isRunning(s.Rollout), txn.Modified(f.RecordKey(r.Number), revision)},
		Success: []txn.Op{f.putRecord(r), permission},
	})
	if err == nil && !response.Succeeded {
		err = conflictf("stage %d of release %d has just been approved, or has ended", now.Stage, now.Release)
	}
	return now, err
}

// announce stores what the current stage is waiting for.
func (s *stager) announce(ctx context.Context, o release.Observation) error {
	o.Stage = s.rollout.Stage
	s.record.Observation = o
	_, err := s.commit(ctx, &pb.TxnRequest{}, s.folder.putRecord(s.record))
	return err
}

// awaitApproval observes the stage until its record has an approval. Meanwhile the publisher does not write the record.
func (s *stager) awaitApproval(ctx context.Context) error {
	if err := s.announce(ctx, release.Observation{Manual: true}); err != nil {
		return err
	}
	lastRead := time.Now()
	return s.watch(ctx, math.MaxInt64, func(Progress) bool {
		if time.Since(lastRead) < approvalInterval {
			return false
		}
		limited, cancel := context.WithTimeout(ctx, restartMax/2) // no report is evaluated during the read
		defer cancel()
		// An error that lasts also ends the lock, whose renewal reads a key beside this one.
		if stored, _, err := s.folder.ReadRecord(limited, s.record.Number); err == nil {
			s.record.Approvals = stored.Approvals
		}
		lastRead = time.Now()
		return s.record.IsApproved(s.rollout.Stage)
	})
}
