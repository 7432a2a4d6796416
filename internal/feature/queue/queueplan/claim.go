package queueplan

import (
	"bytes"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

const (
	// ClaimantsMax limits the workers in a command, and so the size of its response.
	ClaimantsMax = 16

	// stepsMax limits the jobs that a plan claims or buries.
	stepsMax = 2 * ClaimantsMax
)

// Receipt identifies one attempt at a job. Its random part, unlike a revision, does not recur after a restore.
type Receipt struct {
	ID, Seconds, Random int64
}

func (r Receipt) String() string {
	text := strconv.AppendInt(make([]byte, 0, 64), r.ID, 10)
	text = strconv.AppendInt(append(text, '-'), r.Seconds, 10)
	return string(strconv.AppendInt(append(text, '-'), r.Random, 10))
}

// ClaimPlan is the result that a claim has if all its steps are executed.
type ClaimPlan struct {
	// Of the first workers.
	Receipts []Receipt
	Claims   []*queuepb.Claim

	// Backlog says that the plan leaves free jobs.
	Backlog bool

	// Incomplete says that some workers get no job, although another plan may find one after this has been executed.
	Incomplete bool
}

// Claim gives the oldest free jobs to the first workers of a command, and buries the jobs before them that have no attempt left. It
// writes a step for each job, which fails if that job has changed (Q2).
func Claim(f *Finder, w Writer, c *queuepb.ClaimCommand) (p ClaimPlan, _ error) {
	free, err := f.Find(len(c.Claimants))
	if err != nil {
		return p, err
	}
	k, steps := f.Keys, int64(0)
	for _, pair := range free[:min(len(free), stepsMax)] {
		if len(p.Receipts) == len(c.Claimants) {
			break
		}
		previous, err := pair.Value()
		if err != nil {
			return p, err
		}
		id, record := k.IDOf(Jobs, pair.Key), ParseRecord(previous)
		f.Cursor, steps = max(f.Cursor, id+1), steps+1
		w.Step([]byte(pair.Key), pair.Modified)
		if record.Attempts >= record.AttemptsMax {
			k.Bury(w, id, record.WithError("the claim expired"))
			continue
		}
		claimant := c.Claimants[len(p.Receipts)]
		record.Attempts, record.failure = record.Attempts+1, ""
		record.worker, record.taken = escape(string(claimant.GetName())), FormatTime(c.Time)
		receipt := Receipt{id, claimant.GetSeconds(), claimant.GetRandom()}
		claim := &queuepb.Claim{Receipt: receipt.String(), Job: record.Encode(), Previous: previous}
		p.Receipts, p.Claims = append(p.Receipts, receipt), append(p.Claims, claim)
		k.claim(w, id, claim, claimant.GetLease())
	}
	p.Backlog = steps > 0 && f.Free > steps
	p.Incomplete = p.Backlog && len(p.Receipts) < len(c.Claimants)
	return p, nil
}

// ClaimOutline returns a transaction that needs about as much space, and the same permissions, as any plan of a command.
func ClaimOutline(c *queuepb.ClaimCommand) *pb.TxnRequest {
	var t Txn
	k, now := Keys(c.Prefix), FormatTime(c.Time)
	for i, claimant := range c.Claimants {
		record := Record{enqueued: now, taken: now, worker: string(claimant.Name)}
		claim := &queuepb.Claim{Receipt: Receipt{IDEnd, claimant.Seconds, claimant.Random}.String(), Job: record.Encode()}
		k.claim(&t, IDEnd-int64(i), claim, claimant.Lease)
	}
	return t.outline(k)
}

func (k Keys) claim(w Writer, id int64, claim *queuepb.Claim, lease int64) {
	w.Deliver(k.bytesOf(Body, id), claim)
	w.Put(k.bytesOf(Jobs, id), claim.Job, 0)
	w.Put(k.bytesOf(Claims, id), []byte(claim.Receipt), lease)
}

// Bury makes a job dead.
func (k Keys) Bury(w Writer, id int64, r Record) {
	w.Delete(k.bytesOf(Jobs, id))
	w.Put(k.bytesOf(Dead, id), r.Encode(), 0)
}

// Remove deletes a job that is done, and its claim.
func (k Keys) Remove(w Writer, id int64) {
	for _, folder := range [...]string{Claims, Jobs, Body} {
		w.Delete(k.bytesOf(folder, id))
	}
}

// Acknowledge writes a step that removes a job, unless the claim with a receipt has ended (Q3).
func Acknowledge(read Reader, w Writer, k Keys, id int64, receipt []byte) (gone bool, _ error) {
	key := k.Of(Claims, id)
	found, err := read(Get(key))
	if err != nil {
		return false, err
	}
	value, modified, err := found[0].Value()
	if err != nil || modified == 0 || !bytes.Equal(value, receipt) {
		return true, err
	}
	w.Step([]byte(key), modified)
	k.Remove(w, id)
	return false, nil
}

// Recall returns the claim with a receipt. The result is empty if that claim has ended.
func Recall(read Reader, k Keys, r Receipt) (*queuepb.Claim, error) {
	found, err := read(Get(k.Of(Claims, r.ID)), Get(k.Of(Jobs, r.ID)), Get(k.Of(Body, r.ID)))
	var values [3][]byte
	for i := 0; err == nil && i < len(values); i++ {
		values[i], _, err = found[i].Value()
	}
	if err != nil || string(values[0]) != r.String() {
		return new(queuepb.Claim), err
	}
	return &queuepb.Claim{Receipt: r.String(), Job: values[1], Body: values[2]}, nil
}
