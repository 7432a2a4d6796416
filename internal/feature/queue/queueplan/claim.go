package queueplan

import (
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

// ClaimPlan gives the oldest free jobs to the first workers of a command, and buries the jobs before them that have no attempt left.
type ClaimPlan struct {
	Txn      *pb.TxnRequest // has a nested transaction for each job, which fails if that job has changed (Q2)
	Receipts []Receipt      // of the first workers

	// Incomplete says that some workers get no job, although another plan may find one after this has been executed.
	Incomplete bool

	claims []*queuepb.Claim // by nested transaction; nil for a burial
}

// Claim plans a command.
func Claim(f *Finder, c *queuepb.ClaimCommand) (*ClaimPlan, error) {
	free, err := f.Find(len(c.Claimants))
	if err != nil {
		return nil, err
	}
	k, p := f.Keys, &ClaimPlan{Txn: new(pb.TxnRequest)}
	for _, pair := range free[:min(len(free), stepsMax)] {
		if len(p.Receipts) == len(c.Claimants) {
			break
		}
		previous, err := pair.Value()
		if err != nil {
			return nil, err
		}
		id, record := k.IDOf(Jobs, pair.Key), ParseRecord(previous)
		f.Cursor = max(f.Cursor, id+1)
		if record.Attempts >= record.AttemptsMax {
			p.add(pair, nil, k.Bury(id, record.WithError("the claim expired")))
			continue
		}
		claimant := c.Claimants[len(p.Receipts)]
		record.Attempts, record.failure = record.Attempts+1, ""
		record.worker, record.taken = escape(string(claimant.GetName())), FormatTime(c.Time)
		receipt := Receipt{id, claimant.GetSeconds(), claimant.GetRandom()}
		claim := &queuepb.Claim{Receipt: receipt.String(), Job: record.Encode(), Previous: previous}
		p.Receipts = append(p.Receipts, receipt)
		p.add(pair, claim, k.claim(id, claim, claimant.GetLease()))
	}
	p.Incomplete = len(p.Receipts) < len(c.Claimants) && len(p.claims) > 0 && f.Free > int64(len(p.claims))
	return p, nil
}

func (p *ClaimPlan) add(job Pair, claim *queuepb.Claim, ops []*pb.RequestOp) {
	step := &pb.RequestOp_RequestTxn{RequestTxn: ifUnchanged([]byte(job.Key), job.Modified, ops...)}
	p.Txn.Success, p.claims = append(p.Txn.Success, &pb.RequestOp{Request: step}), append(p.claims, claim)
}

// Claims returns the claims of the first workers, given the response to Txn. A claim is nil if another host was faster.
func (p *ClaimPlan) Claims(response *pb.TxnResponse) (claims []*queuepb.Claim) {
	for i, claim := range p.claims {
		switch step := response.Responses[i].GetResponseTxn(); {
		case claim == nil:
		case !step.Succeeded:
			claims = append(claims, nil)
		default:
			for _, body := range step.Responses[0].GetResponseRange().GetKvs() {
				claim.Body = body.Value
			}
			claims = append(claims, claim)
		}
	}
	return claims
}

// ClaimOutline returns a transaction that needs about as much space, and the same permissions, as any plan of a command.
func ClaimOutline(c *queuepb.ClaimCommand) *pb.TxnRequest {
	k := Keys(c.Prefix)
	outline := k.outline()
	for i, claimant := range c.Claimants {
		record := Record{enqueued: FormatTime(c.Time), taken: FormatTime(c.Time), worker: string(claimant.Name)}
		claim := &queuepb.Claim{Receipt: Receipt{IDEnd, claimant.Seconds, claimant.Random}.String(), Job: record.Encode()}
		outline.Success = append(outline.Success, k.claim(IDEnd-int64(i), claim, claimant.Lease)...)
	}
	return outline
}

func (k Keys) claim(id int64, claim *queuepb.Claim, lease int64) []*pb.RequestOp {
	body := &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: k.bytesOf(Body, id)}}
	return []*pb.RequestOp{{Request: body}, put(k.bytesOf(Jobs, id), claim.Job, 0), put(k.bytesOf(Claims, id), []byte(claim.Receipt), lease)}
}

// Bury returns the operations that make a job dead.
func (k Keys) Bury(id int64, r Record) []*pb.RequestOp {
	job := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: k.bytesOf(Jobs, id)}}
	return []*pb.RequestOp{{Request: job}, put(k.bytesOf(Dead, id), r.Encode(), 0)}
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
