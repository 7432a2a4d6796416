package queueplan

import (
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/queuepb"
)

// The refusals of commands. Hosts handle them, so no client receives one. None is recorded under a request ID, because a later
// attempt may succeed.
var (
	ErrFull      = &fault.Fault{Code: fault.FailedPrecondition, Text: "kvorum: the queue is full"}
	ErrUnknown   = &fault.Fault{Code: fault.FailedPrecondition, Text: "kvorum: the queue has no job with this key"}
	ErrLeaseGone = &fault.Fault{Code: fault.FailedPrecondition, Text: "kvorum: a lease of the queue has ended"}
)

// Added is the result that a command has if its plan is executed.
type Added struct {
	ID        int64
	Duplicate bool
	Refusal   *fault.Fault
}

// Enqueue plans commands for one queue. The transaction is nil if no job is added. It fails if another one has added a job since the
// read (Q4).
func Enqueue(read Reader, k Keys, commands ...*queuepb.EnqueueCommand) (*pb.TxnRequest, []Added, error) {
	ranges := []Range{Get(k.Last()), k.Count(Jobs), k.Count(Dead)}
	for _, c := range commands {
		if key := c.Job.GetKey(); len(key) > 0 {
			ranges = append(ranges, Get(k.Folder(IDs)+string(key)))
		}
	}
	found, err := read(ranges...)
	if err != nil {
		return nil, nil, err
	}
	counter, modified, err := found[0].Value()
	if err != nil {
		return nil, nil, err
	}
	known := map[string]int64{} // IDs by idempotency key
	for i := 3; i < len(found); i++ {
		id, _, err := found[i].Value()
		if err != nil {
			return nil, nil, err
		}
		known[ranges[i].Key[len(k)+len(IDs):]] = Number(string(id))
	}

	var accepted []*pb.RequestOp
	last, length, results := Number(string(counter)), found[1].Count+found[2].Count, make([]Added, len(commands))
	for i, c := range commands {
		switch key := string(c.Job.GetKey()); {
		case known[key] != 0:
			results[i] = Added{ID: known[key], Duplicate: true}
		case c.OnlyKnown:
			results[i].Refusal = ErrUnknown
		case length >= c.Job.GetLengthMax(), last+1 >= IDEnd:
			results[i].Refusal = ErrFull
		default:
			last, length = last+1, length+1
			results[i].ID, accepted = last, k.appendJob(accepted, c, last)
			if key != "" {
				known[key] = last
			}
		}
	}
	if accepted == nil {
		return nil, results, nil
	}
	return ifUnchanged(k.Last(), modified, k.advance(last, accepted)...), results, nil
}

// EnqueueOutline returns a transaction that needs as much space, and the same permissions, as any plans of commands. They must have
// the same queue, and the same value of OnlyKnown.
func EnqueueOutline(commands ...*queuepb.EnqueueCommand) *pb.TxnRequest {
	k := Keys(commands[0].Prefix)
	if commands[0].OnlyKnown {
		return k.outline()
	}
	var jobs []*pb.RequestOp
	for i, c := range commands {
		jobs = k.appendJob(jobs, c, IDEnd-int64(i))
	}
	return k.outline(k.advance(IDEnd, jobs)...)
}

// advance returns the operations that set the counter, and write the jobs up to it.
func (k Keys) advance(last int64, jobs []*pb.RequestOp) []*pb.RequestOp {
	return append([]*pb.RequestOp{put(k.Last(), strconv.AppendInt(nil, last, 10), 0)}, jobs...)
}

func (k Keys) appendJob(ops []*pb.RequestOp, c *queuepb.EnqueueCommand, id int64) []*pb.RequestOp {
	job := c.Job
	record := Record{Size: int64(len(job.GetBody())), AttemptsMax: job.GetAttempts(), enqueued: FormatTime(c.Time)}
	ops = append(ops, put(k.Of(Jobs, id), record.Encode(), 0), put(k.Of(Body, id), job.GetBody(), 0))
	if job.GetDelay() > 0 {
		ops = append(ops, k.Delay(id, c.Due, c.DelayLease))
	}
	if len(job.GetKey()) > 0 {
		ops = append(ops, put(k.Folder(IDs)+string(job.Key), strconv.AppendInt(nil, id, 10), c.KeyLease))
	}
	return ops
}

// Delay returns the operation that delays a job until its lease ends. due is that time in milliseconds since 1970, or 0 if it is unknown.
func (k Keys) Delay(id, due, lease int64) *pb.RequestOp {
	if due == 0 {
		return put(k.Of(Delays, id), nil, lease)
	}
	return put(k.Of(Delays, id), []byte(FormatTime(due)), lease)
}
