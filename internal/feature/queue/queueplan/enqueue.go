package queueplan

import (
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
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
	ranges := append(make([]Range, 0, 3+len(commands)), Get(k.Last()), k.Count(Jobs), k.Count(Dead))
	for _, c := range commands {
		if key := c.Job.GetKey(); len(key) > 0 {
			ranges = append(ranges, Get(string(k)+IDs+string(key)))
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

	ops := newOps(len(commands))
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
			results[i].ID, ops = last, k.appendJob(ops, c, last)
			if key != "" {
				known[key] = last
			}
		}
	}
	if len(ops) == 1 {
		return nil, results, nil
	}
	return k.advance(last, modified, ops), results, nil
}

// EnqueueOutline returns a transaction that needs as much space, and the same permissions, as any plans of commands. They must have
// the same queue, and the same value of OnlyKnown.
func EnqueueOutline(commands ...*queuepb.EnqueueCommand) *pb.TxnRequest {
	k := Keys(commands[0].Prefix)
	if commands[0].OnlyKnown {
		return k.outline()
	}
	ops := newOps(len(commands))
	for i, c := range commands {
		ops = k.appendJob(ops, c, IDEnd-int64(i))
	}
	return asOutline(k.advance(IDEnd, 0, ops))
}

// newOps returns a list with room for the usual operations of some jobs. Its first element is left for advance.
func newOps(jobs int) []*pb.RequestOp { return make([]*pb.RequestOp, 1, 1+3*jobs) }

// advance returns the transaction that sets the counter, unless that has changed, and writes the jobs up to it.
func (k Keys) advance(last, modified int64, ops []*pb.RequestOp) *pb.TxnRequest {
	counter := []byte(k.Last())
	ops[0] = put(counter, formatID(last), 0)
	return ifUnchanged(counter, modified, ops...)
}

func formatID(id int64) []byte { return strconv.AppendInt(make([]byte, 0, len(zeros)), id, 10) }

func (k Keys) appendJob(ops []*pb.RequestOp, c *queuepb.EnqueueCommand, id int64) []*pb.RequestOp {
	job := c.Job
	record := Record{Size: int64(len(job.GetBody())), AttemptsMax: job.GetAttempts(), enqueued: FormatTime(c.Time)}
	ops = append(ops, put(k.bytesOf(Jobs, id), record.Encode(), 0), put(k.bytesOf(Body, id), job.GetBody(), 0))
	if job.GetDelay() > 0 {
		ops = append(ops, k.Delay(id, c.Due, c.DelayLease))
	}
	if len(job.GetKey()) > 0 {
		ops = append(ops, put([]byte(string(k)+IDs+string(job.Key)), formatID(id), c.KeyLease))
	}
	return ops
}

// Delay returns the operation that delays a job until its lease ends. due is that time in milliseconds since 1970, or 0 if it is unknown.
func (k Keys) Delay(id, due, lease int64) *pb.RequestOp {
	if due == 0 {
		return put(k.bytesOf(Delays, id), nil, lease)
	}
	return put(k.bytesOf(Delays, id), []byte(FormatTime(due)), lease)
}
