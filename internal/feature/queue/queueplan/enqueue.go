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

	// ErrRetired refuses an EnqueueKind from format 12, unless it is a repetition.
	ErrRetired = &fault.Fault{Code: fault.FailedPrecondition, Text: "kvorum: the data format has replaced this command"}
)

// Added is the result that a job has if its plan is executed.
type Added struct {
	ID        int64
	Duplicate bool
	Refusal   *fault.Fault
}

// HasKey reports whether a job is deduplicated by a key below ids/.
func HasKey(job *queuepb.Job) bool { return len(job.GetKey()) > 0 && !job.Automatic }

// Enqueue plans the addition of jobs to a queue. It writes nothing if no job is added, and otherwise one step, which fails if another
// job was added since the read (Q4).
func Enqueue(read Reader, w Writer, k Keys, jobs ...*queuepb.EnqueueCommand) ([]Added, error) {
	ranges := []Range{Get(k.Last()), k.Count(Jobs), k.Count(Dead)}
	for _, c := range jobs {
		if HasKey(c.Job) {
			ranges = append(ranges, Get(string(k)+IDs+string(c.Job.Key)))
		}
	}
	found, err := read(ranges...)
	if err != nil {
		return nil, err
	}
	counter, modified, err := found[0].Value()
	if err != nil {
		return nil, err
	}
	known := map[string]int64{} // IDs by idempotency key
	for i := 3; i < len(found); i++ {
		id, _, err := found[i].Value()
		if err != nil {
			return nil, err
		}
		known[ranges[i].Key[len(k)+len(IDs):]] = Number(string(id))
	}

	before := Number(string(counter))
	last, length, results := before, found[1].Count+found[2].Count, make([]Added, len(jobs))
	for i, c := range jobs {
		switch hasKey := HasKey(c.Job); {
		case c.KnownId != 0:
			results[i] = Added{ID: c.KnownId, Duplicate: true}
		case hasKey && known[string(c.Job.Key)] != 0:
			results[i] = Added{ID: known[string(c.Job.Key)], Duplicate: true}
		case c.OnlyKnown:
			results[i].Refusal = ErrUnknown
		case length >= c.Job.GetLengthMax(), last+1 >= IDEnd:
			results[i].Refusal = ErrFull
		default:
			last, length = last+1, length+1
			results[i].ID = last
			if hasKey {
				known[string(c.Job.Key)] = last
			}
		}
	}
	if last == before {
		return results, nil
	}

	key := []byte(k.Last())
	w.Step(key, modified)
	w.Put(key, formatID(last), 0)
	var times timeCache
	for i, r := range results {
		if r.Refusal == nil && !r.Duplicate {
			k.writeJob(w, jobs[i], r.ID, &times)
		}
	}
	return results, nil
}

// EnqueueOutline returns a transaction that needs as much space, and the same permissions, as any plan of Enqueue.
func EnqueueOutline(k Keys, jobs ...*queuepb.EnqueueCommand) *pb.TxnRequest {
	t := Txn{Ops: make([]*pb.RequestOp, 0, 1+3*len(jobs))}
	var times timeCache
	for i, c := range jobs {
		if c.OnlyKnown || c.KnownId != 0 {
			continue
		}
		if len(t.Ops) == 0 {
			t.Put([]byte(k.Last()), formatID(IDEnd), 0)
		}
		k.writeJob(&t, c, IDEnd-int64(i), &times)
	}
	return t.outline(k)
}

func formatID(id int64) []byte { return strconv.AppendInt(make([]byte, 0, len(zeros)), id, 10) }

// timeCache is the last result of FormatTime. The jobs of a request have the same time.
type timeCache struct {
	milliseconds int64
	text         string
}

func (c *timeCache) format(milliseconds int64) string {
	if c.text == "" || c.milliseconds != milliseconds {
		*c = timeCache{milliseconds, FormatTime(milliseconds)}
	}
	return c.text
}

func (k Keys) writeJob(w Writer, c *queuepb.EnqueueCommand, id int64, times *timeCache) {
	job := c.Job
	record := Record{Size: int64(len(job.GetBody())), AttemptsMax: job.GetAttempts(), enqueued: times.format(c.Time)}
	if job.GetAutomatic() {
		record.automatic = AutomaticID(job)
	}
	w.Put(k.bytesOf(Jobs, id), record.Encode(), 0)
	w.Put(k.bytesOf(Body, id), job.GetBody(), 0)
	if job.GetDelay() > 0 {
		k.Delay(w, id, c.Due, c.DelayLease)
	}
	if HasKey(job) {
		w.Put([]byte(string(k)+IDs+string(job.Key)), formatID(id), c.KeyLease)
	}
}

// Delay delays a job until its lease ends. due is that time in milliseconds since 1970, or 0 if it is unknown.
func (k Keys) Delay(w Writer, id, due, lease int64) {
	var value []byte
	if due != 0 {
		value = []byte(FormatTime(due))
	}
	w.Put(k.bytesOf(Delays, id), value, lease)
}
