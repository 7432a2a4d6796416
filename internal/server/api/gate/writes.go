package gate

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Writes proposes commands after they have passed the checks in admit.
type Writes struct {
	// Immutable.
	backend         Backend
	limiter         *Limiter
	auth            *Auth
	clients         *Clients
	memory          *Memory
	ids             *RequestIDs
	requestBytesMax int

	batches rpc.Batcher[state.Outcome]
	space   space
	work    *semaphore.Weighted // see workMax

	durations    *Durations
	writeSeconds *metric.Histogram
	latency      *latency.Recorder // nil: none
}

func newWrites(o Options, gate *Gate) *Writes {
	ws := &Writes{
		backend: gate.backend, limiter: gate.Limiter, auth: gate.Auth, clients: gate.Clients, memory: gate.Memory,
		ids:             gate.IDs,
		requestBytesMax: int(o.Requests.MaxRequestBytes),
		space:           space{backend: gate.backend, follow: o.Follow},
		work:            semaphore.NewWeighted(workMax),
		durations:       gate.Durations,
		latency:         o.Latency,
		writeSeconds: o.Metrics.Histogram("kvorum_write_duration_seconds",
			"Time from a write's admission to its response, with finer buckets than etcd's.", writeBounds()),
	}
	ws.space.disk, _ = gate.backend.(disk)
	ws.batches.Start = gate.backend.ProposeAll
	if o.Latency != nil {
		ws.batches.Answered = o.Latency.Answered
	}
	return ws
}

// WriteSeconds returns the histogram of the time from a write's admission to its response.
func (ws *Writes) WriteSeconds() *metric.Histogram { return ws.writeSeconds }

// Propose proposes a request and returns its outcome once it is committed and
// applied here. A refusal by the state is an error.
func (ws *Writes) Propose(ctx context.Context, kind state.Kind, request proto.Message) (state.Outcome, error) {
	return ws.ProposeOnce(ctx, kind, request, nil)
}

// ProposeOnce is Propose for the only command of a call, which gets the call's request ID, if there is one. sent is the
// encoded request of the call.
func (ws *Writes) ProposeOnce(ctx context.Context, kind state.Kind, request proto.Message, sent []byte) (state.Outcome, error) {
	ws.auth.stampDeletions(request)
	w := ws.newWrite(kind, request, sent)
	return ws.propose(ctx, &w)
}

// newWrite returns a write with its estimate.
func (ws *Writes) newWrite(kind state.Kind, request proto.Message, sent []byte) Write {
	w := Write{command: state.Command{Kind: kind, Request: request}, size: proto.Size(request), sent: sent, began: time.Now()}
	ws.estimate(&w)
	return w
}

// propose admits a write that has its estimate, waits wherever that is necessary, and proposes it.
func (ws *Writes) propose(ctx context.Context, w *Write) (out state.Outcome, err error) {
	w.mayWait = true
	if err = ws.admit(ctx, w); err == nil {
		out, err = ws.send(ctx, w)
	}
	refusal := fault.Of(err)
	exhausted := refusal != nil && refusal.Code == fault.ResourceExhausted
	if (w.full || exhausted) && ws.admitRepetition(ctx, w) {
		out, err = ws.send(ctx, w)
	}
	ws.release(w)
	return out, ws.conclude(ctx, w.command.Kind, w.began, &out, err)
}

// send proposes a write that was admitted.
func (ws *Writes) send(ctx context.Context, w *Write) (state.Outcome, error) {
	call := ctx
	if w.waited || w.held.work > 0 || w.held.memory != nil {
		// It counts until it is applied. Otherwise a client that cancels could fill the log.
		ctx = context.WithoutCancel(ctx)
	}
	c := w.command
	if w.full {
		c = ws.space.alarm()
	} else if w.parts != nil {
		return ws.sendParts(ctx, w)
	}
	command, err := c.Append(make([]byte, 0, c.HeaderBytes()+w.size))
	if err != nil {
		return state.Outcome{}, err
	}
	if p := w.prelude; p != nil && !w.full {
		w.prelude = nil // a second call repeats a write that was applied
		out, err := ws.sendAfter(call, ctx, p, command)
		return out, ws.limiter.fromBackend(err)
	}
	out, err := ws.backend.Propose(ctx, command)
	return out, ws.limiter.fromBackend(err)
}

// Prepare reports whether a command of a client passes all checks at once, and if so fills w for Enqueue. c must have
// both its Request and its encoding. Prepare does not block, and it takes and counts nothing. If it returns false, the
// caller uses Propose, which waits or returns the reason.
func (ws *Writes) Prepare(ctx context.Context, w *Write, client *Client, c state.Command, began time.Time) bool {
	if txn, ok := c.Request.(*pb.TxnRequest); ok && !ws.backend.View().CheapTxn(txn) {
		return false // even its estimate would delay the other calls of the connection
	}
	w.command, w.sent, w.size, w.client, w.began = c, c.Encoded, len(c.Encoded), client, began
	ws.estimate(w)
	return ws.admit(ctx, w) == nil
}

// Enqueue is Propose for a write that Prepare has accepted. It does not block: call waits in a batch. Its Responder
// then gets the outcome from OutcomeOf.
func (ws *Writes) Enqueue(call Call, w *Write) {
	b := ws.batches.Open(call.Context)
	command, _ := w.command.Append(b.Space(w.command.HeaderBytes() + w.size)) // an encoded request cannot fail
	call.User, call.Request = w.User(), command[len(command)-w.size:]
	call.Weight, call.Reserved = w.weight, w.estimate.DiskBytes
	w.client.take(writing, call.Weight)
	ws.space.reserved.Add(call.Reserved)
	b.Add(call, command)
}

// OutcomeOf returns the outcome for a call of Enqueue.
func (ws *Writes) OutcomeOf(call *Call, kind state.Kind) (*state.Outcome, error) {
	ws.space.reserved.Add(-call.Reserved)
	ws.clients.Of(call.Context).endWrite(call.Weight, call.Began)
	return call.Result, ws.conclude(call.Context, kind, call.Began, call.Result, ws.limiter.fromBackend(call.Err))
}

// treeLevelsMax is how many names the path of a written tree node may have. A write
// creates all missing directories above its node, so without a limit a small request
// writes thousands of keys.
const treeLevelsMax = 64

// nodeExists reports whether a request changes or deletes a node that exists. Versions without the
// limit, and the v3 API, may have stored deeper ones.
func (ws *Writes) nodeExists(q *state.TreeRequest) bool {
	if q.Op == state.TreeCreateInOrder || !q.Valid() {
		return false
	}
	_, _, err := ws.backend.View().Node(q.Path, false)
	return err == nil
}

// ProposeTree proposes a change of the v2 API's tree. The error is a
// *state.TreeError if the state refuses it.
//
// It waits for the outcome even if the client has left: until then the write counts
// against the quota.
func (ws *Writes) ProposeTree(ctx context.Context, q *state.TreeRequest) (state.Outcome, error) {
	levels := strings.Count(q.Path, "/")
	if q.Op == state.TreeCreateInOrder {
		levels++
	}
	if levels > treeLevelsMax && !ws.nodeExists(q) {
		return state.Outcome{}, ws.limiter.reject(pathLevels)
	}
	if !q.Valid() {
		return state.Outcome{}, fault.Malformed
	}
	const fixedBytes = 40 // space for all fields except the strings
	w := Write{began: time.Now(), view: ws.backend.View()}
	encoded := q.Append(make([]byte, 0, fixedBytes+len(q.Path)+len(q.Value)+len(q.PrevValue)))
	w.command, w.size, w.estimate = state.Command{Kind: state.Tree, Encoded: encoded}, len(encoded), w.view.EstimateTree(q)
	out, err := ws.propose(context.WithoutCancel(ctx), &w)
	if out.TreeError != nil {
		err = out.TreeError
	}
	return out, err
}

// Configure proposes a change of the members. No limit and no alarm prevents it, since it may be what ends the alarm.
func (ws *Writes) Configure(ctx context.Context, kind state.Kind, request proto.Message, change memberinfo.Change) (state.Outcome, error) {
	w := Write{command: state.Command{Kind: kind, Request: request}, began: time.Now(), mayWait: true}
	if err := ws.permit(ctx, &w); err != nil {
		return state.Outcome{}, err
	}
	if err := ws.awaitFormat(ctx, &w); err != nil {
		return state.Outcome{}, err
	}
	command, err := w.command.Append(nil)
	if err != nil {
		return state.Outcome{}, err
	}
	out, err := ws.backend.Configure(ctx, command, change)
	return out, ws.conclude(ctx, kind, w.began, &out, ws.limiter.fromBackend(err))
}

// errorOf returns the reason why a command was refused, or why it has no response.
func errorOf(kind state.Kind, out *state.Outcome) error {
	_, raised := out.Response.(*pb.AlarmResponse)
	switch {
	case out.Refusal != nil:
		return out.Refusal
	case out.Unchanged:
		return fault.UnchangedResponseGone
	case out.Repeated && out.Response == nil:
		return fault.ResponseGone
	case raised && kind != state.Alarm:
		return fault.NoSpace // see space.alarm
	}
	return nil
}

// conclude counts a proposal and returns its error, or the reason why it was refused.
// out may be nil if there is an error.
func (ws *Writes) conclude(ctx context.Context, kind state.Kind, began time.Time, out *state.Outcome, err error) error {
	if err == nil {
		if out.Recorded || out.Recalled {
			ws.ids.reportHonored(ctx, out.Recalled)
		}
		err = errorOf(kind, out)
	}
	seconds := ws.durations.Observe(kind, began, err)
	if err != nil || kind.Class() != state.ChangesKeys {
		return err
	}
	ws.writeSeconds.Observe(seconds)
	name := kind.Label()
	if kind == state.Tree {
		name = "v2 write" // it has no label of its own in etcd's metrics
	}
	user := func() string { return ws.clients.Of(ctx).User }
	ws.latency.WroteAs(user, name, uint64(out.Index), began, time.Duration(seconds*float64(time.Second)))
	return nil
}
