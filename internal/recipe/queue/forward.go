package queue

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
)

// A put or a claim reads the queue, and then writes unless another host has done so in between. If all hosts did that, most
// transactions of a busy queue would fail, and those of the most distant host always. So a member forwards the requests of a
// round to the leader, where they join its own in one line.
//
// Forwarding is never necessary for safety: the leader uses the same transactions as any host. If it fails, has an earlier version
// or cannot be reached, the member executes the requests itself. They may then run twice. A second claim only leaves the first to
// expire. A second put finds the key of the first, unless that has expired, which two rules prevent:
//
//	Q5: the leader writes only what it has read in the term of the request. A request that has waited at a frozen leader fails.
//	Q6: a member repeats a forwarded put only on a read from within the lifetime of its key.

// Member is the member at which a Module runs.
type Member interface {
	// Identify returns the client of a gRPC call.
	Identify(context.Context) (*queuepb.Caller, error)

	// StoreOf returns this member's services with the permissions and quotas of a client of any member.
	StoreOf(*queuepb.Caller) coord.Store

	Standing() Standing

	// HasQuota reports whether a key counts against the quota of a prefix.
	HasQuota(key string) bool

	// CallLeader passes a batch to Module.ServeBatch at the leader of a term. It gives up soon after the end of that term.
	CallLeader(ctx context.Context, term uint64, batch []byte) ([]byte, error)
}

// Standing is a member's present role. It is zero at a proxy.
type Standing struct {
	Term      uint64
	Follows   bool // it knows a leader that stores data
	Leads     bool
	IsCurrent bool // it leads, and has applied all committed entries
}

// RunAt tells the module its member, before it serves a request.
func (m *Module) RunAt(member Member) { m.member = member }

func (m *Module) standing() Standing {
	if m.member == nil {
		return Standing{}
	}
	return m.member.Standing()
}

const (
	forwardedMax = 64 // requests in a batch

	// uplinkCallsMax leaves half of the calls that a peer accepts to others, such as renewals.
	uplinkCallsMax = 32

	// uplinkPause is how long a member executes requests itself after a failure, unless another member becomes the leader.
	uplinkPause = 5 * time.Second
)

// errOutdated ends a request under Q5 or Q6.
var errOutdated = status.Error(codes.Code(fault.Timeout.Code), fault.Timeout.Text)

// uplink admits a member's calls to its leader.
type uplink struct {
	mu         sync.Mutex
	calls      int
	failed     time.Time
	failedTerm uint64
}

// begin reports whether a call may be made. If so, end must follow.
func (u *uplink) begin(term uint64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.calls == uplinkCallsMax || (term == u.failedTerm && time.Since(u.failed) < uplinkPause) {
		return false
	}
	u.calls++
	return true
}

func (u *uplink) end(term uint64, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.calls--
	if err != nil {
		u.failed, u.failedTerm = time.Now(), term
	}
}

// forwardable is a request that the leader can execute.
type forwardable interface {
	request

	// depart returns the message for the leader.
	depart() *queuepb.Forwarded

	// adopt finishes the request with the leader's success.
	adopt(*queue, *queuepb.Result)
}

func (r *putCall) depart() *queuepb.Forwarded {
	expires := time.Now().Add(r.KeyTTL)
	r.valid = func() bool { return time.Now().Before(expires) } // Q6
	return &queuepb.Forwarded{Caller: r.identity, Job: encodePut(r.Put), Marker: r.marker}
}

func (r *putCall) adopt(_ *queue, result *queuepb.Result) {
	r.added = Added{ID: result.Added.GetId(), Duplicate: result.Added.GetDuplicate()}
	r.finish(nil)
}

func (r *assignCall) depart() *queuepb.Forwarded {
	return &queuepb.Forwarded{Caller: r.identity, Worker: r.worker}
}

func (r *assignCall) adopt(q *queue, result *queuepb.Result) { q.deliver(r, result.Claim) }

// forward has the leader execute the first request and as many others as possible, and returns those that remain. It returns false
// if this host has to execute the first.
func forward[R forwardable](ctx context.Context, q *queue, requests []R) (rest []R, _ bool) {
	m, s := q.module, q.module.standing()
	mayLeave := func(r R) bool { return r.header().identity != nil && !r.header().stays }
	if !s.Follows || !mayLeave(requests[0]) || !m.uplink.begin(s.Term) {
		return nil, false
	}
	batch, bytes := &queuepb.Batch{Term: s.Term, Namespace: []byte(q.namespace), Queue: q.name}, 0
	var sent []R
	for _, r := range requests {
		if mayLeave(r) && len(sent) < forwardedMax && bytes < batchBytesMax {
			message := r.depart()
			r.header().stays = true
			sent, batch.Requests, bytes = append(sent, r), append(batch.Requests, message), bytes+len(message.Job.GetBody())
		}
	}

	results, err := m.callLeader(ctx, batch)
	m.uplink.end(s.Term, err)
	for i, result := range results {
		err := decodeFailure(result.Failure)
		switch coord.StatusOf(err).Code() {
		case codes.OK:
			sent[i].adopt(q, result)
		case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.DataLoss: // this member may be in a better condition
		default:
			sent[i].header().finish(err)
		}
	}
	return unfinished(requests), true
}

func (m *Module) callLeader(ctx context.Context, batch *queuepb.Batch) ([]*queuepb.Result, error) {
	encoded, err := proto.Marshal(batch)
	if err == nil {
		encoded, err = m.member.CallLeader(ctx, batch.Term, encoded)
	}
	if err != nil {
		return nil, err
	}
	var r queuepb.Results
	if proto.Unmarshal(encoded, &r) != nil || len(r.Results) != len(batch.Requests) {
		return nil, fault.Malformed
	}
	return r.Results, nil
}

// ServeBatch executes the requests that another member has validated and forwarded.
func (m *Module) ServeBatch(ctx context.Context, encoded []byte) ([]byte, error) {
	var batch queuepb.Batch
	if proto.Unmarshal(encoded, &batch) != nil || len(batch.Requests) == 0 {
		return nil, fault.Malformed
	}
	var (
		puts        []*putCall
		assignments []*assignCall
	)
	for _, r := range batch.Requests {
		c := newCall(ctx, m.callerFor(r.Caller))
		c.stays, c.valid = true, func() bool { return m.standing().Term == batch.Term } // Q5
		switch {
		case r.Job != nil && assignments == nil && len(r.Job.Body)+len(r.Job.Key) <= batchBytesMax:
			puts = append(puts, &putCall{call: c, Put: decodePut(r.Job), marker: r.Marker})
		case r.Worker != nil && puts == nil:
			assignments = append(assignments, &assignCall{call: c, worker: r.Worker})
		default:
			return nil, fault.Malformed
		}
	}

	q := m.queueIn(string(batch.Namespace), batch.Queue)
	if puts == nil {
		q.assignments.add(m, assignments...)
		return resultsOf(assignments, func(r *assignCall) *queuepb.Result { return &queuepb.Result{Claim: r.claim} })
	}
	q.puts.add(m, puts...)
	return resultsOf(puts, func(r *putCall) *queuepb.Result {
		return &queuepb.Result{Added: &queuepb.PutResponse{Id: r.added.ID, Duplicate: r.added.Duplicate}}
	})
}

// resultsOf waits for requests, and encodes their results.
func resultsOf[R request](requests []R, success func(R) *queuepb.Result) ([]byte, error) {
	var all queuepb.Results
	for _, r := range requests {
		if err := r.header().wait(); err != nil {
			all.Results = append(all.Results, &queuepb.Result{Failure: encodeFailure(err)})
		} else {
			all.Results = append(all.Results, success(r))
		}
	}
	return proto.Marshal(&all)
}
