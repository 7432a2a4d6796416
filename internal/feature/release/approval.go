package release

import (
	"context"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// approvalInterval is the time between the publisher's reads of its record while it awaits an approval.
const approvalInterval = time.Second

// An Approval records that a person has let a manual stage pass.
type Approval struct {
	Stage int       `json:"stage"`
	User  string    `json:"user"`
	Time  time.Time `json:"time"`
}

// An observation says what the publisher is waiting for. It is stored in the record, and not in state/rollout, because
// every machine receives each change of that key.
type observation struct {
	Stage  int       `json:"stage"`
	Until  time.Time `json:"until,omitzero"`
	Manual bool      `json:"manual,omitempty"`
}

func (r Release) isApproved(stage int) bool {
	return slices.ContainsFunc(r.Approvals, func(a Approval) bool { return a.Stage == stage })
}

func (r record) awaitsApproval(stage int) bool {
	return r.Observation.Stage == stage && r.Observation.Manual && !r.isApproved(stage)
}

// readRecord returns a record and its modification revision, which are zero if it does not exist.
func (f Folder) readRecord(ctx context.Context, number int64) (r record, revision int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	found, err := f.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.recordKey(number))})
	if err != nil || len(found.Kvs) == 0 {
		return r, 0, err
	}
	err = decode(found.Kvs[0], &r)
	return r, found.Kvs[0].ModRevision, err
}

// Approve lets the running rollout pass the manual stage in which it waits (RO10). A release or stage other than 0 in
// expected must match, so that a person approves only what they have seen.
func (f Folder) Approve(ctx context.Context, user string, expected Approved) (none Approved, err error) {
	s, err := f.readState(ctx)
	if err != nil {
		return none, err
	}
	if s.rollout == nil {
		return none, conflictf("no rollout of %q is running", f.Prefix)
	}
	now := Approved{s.rollout.Release, s.rollout.Stage}
	if (expected.Release != 0 && expected.Release != now.Release) || (expected.Stage != 0 && expected.Stage != now.Stage) {
		return none, conflictf("the rollout is now in stage %d of release %d, so nothing was approved", now.Stage, now.Release)
	}
	r, revision, err := f.readRecord(ctx, now.Release)
	if err != nil {
		return none, err
	}
	if !r.awaitsApproval(now.Stage) {
		return none, conflictf("stage %d of release %d is not waiting for approval: only a manual stage does, once its "+
			"machines have applied the candidate", now.Stage, now.Release)
	}
	r.Approvals = append(r.Approvals, Approval{now.Stage, user, time.Now().UTC().Truncate(time.Millisecond)})

	permission := txn.Nested(mayWrite(f.Prefix, f.Prefix)) // an approval leads to a write of the folder
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	response, err := f.Store.KV.Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{f.isRunning(s.rollout), txn.Modified(f.recordKey(r.Number), revision)},
		Success: []txn.Op{f.putRecord(r), permission},
	})
	if err == nil && !response.Succeeded {
		err = conflictf("stage %d of release %d has just been approved, or has ended", now.Stage, now.Release)
	}
	return now, err
}

// announce stores what the current stage is waiting for.
func (s *stager) announce(ctx context.Context, o observation) error {
	o.Stage = s.rollout.Stage
	s.record.Observation = o
	_, err := s.commit(ctx, &pb.TxnRequest{}, s.folder.putRecord(s.record))
	return err
}

// awaitApproval observes the stage until its record has an approval. Meanwhile the publisher does not write the record.
func (s *stager) awaitApproval(ctx context.Context) error {
	if err := s.announce(ctx, observation{Manual: true}); err != nil {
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
		if stored, _, err := s.folder.readRecord(limited, s.record.Number); err == nil {
			s.record.Approvals = stored.Approvals
		}
		lastRead = time.Now()
		return s.record.isApproved(s.rollout.Stage)
	})
}
