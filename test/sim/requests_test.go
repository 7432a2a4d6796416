//go:build process

package sim

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/linear"
)

// TestRequestIDSeeds adds clients that repeat increments and compare-and-swaps at random members, under all faults.
// Records expire within seconds, so paused members wake with attempts whose records are gone.
func TestRequestIDSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.oracle.genesis.Format, w.oracle.model.format = state.Format, state.Format
		w.plain, w.secured, w.leases, w.nodes = true, false, false, false
		w.mix = [kinds]int{opPut: 1, opRange: 3}
		w.traffic, w.clients, w.watchClients = 30*time.Second, w.clients[:1], nil
		for i := range 3 {
			(&client{w: w, id: 2000 + i}).repeatWrites(1)
		}
		w.expireRequests()
		w.pauseOften()
	}, "repetition answered", "successful swap repeated", "late attempt refused", "reused ID refused", "history through porcupine")
}

// repeatedWrite is a request with an ID. Each of its attempts is an op.
type repeatedWrite struct {
	client  *client
	id      int
	kind    kind
	request proto.Message

	since      requestid.Position
	sinceIndex uint64 // the same position as an index, for the model

	first  *op
	answer *op // the attempt whose outcome the client has used; nil if it has given up
}

// anyRunning returns a random member that has a state, or nil.
func (w *world) anyRunning() *member {
	present := w.serving()
	if m := present[w.users.IntN(len(present))]; m.up {
		return m
	}
	return nil
}

// repeatWrites makes one write after the other. All clients use the same IDs.
func (c *client) repeatWrites(id int) {
	w := c.w
	w.after(time.Duration(1+w.users.IntN(200))*time.Millisecond, func() {
		m := w.anyRunning()
		if w.nemesis.over {
			return
		}
		if m == nil || m.paused {
			c.repeatWrites(id)
			return
		}
		view := m.state.View()
		r := &repeatedWrite{
			client: c, id: id, since: state.RequestsOf(view).End, sinceIndex: uint64(view.Index),
			kind: opPut, request: &pb.PutRequest{Key: []byte("counter"), PrevKv: true},
		}
		if w.users.IntN(2) == 0 {
			r.kind, r.request = opTxn, (&op{w: w, id: uint64(c.id<<20 + id), kind: opTxn}).makeRequest()
		}
		r.repeat()
	})
}

// repeat sends attempts until one has an outcome. It does not cancel the earlier ones, and loses some responses.
func (r *repeatedWrite) repeat() {
	w := r.client.w
	o := r.send()
	w.after(time.Duration(20+w.users.IntN(200))*time.Millisecond, func() {
		answered := o != nil && o.done && o.err == nil && w.users.IntN(4) > 0
		switch {
		case w.nemesis.over:
		case !answered:
			r.repeat()
		default:
			if o.outcome.Refusal == nil {
				r.accept(o)
			}
			r.client.repeatWrites(r.id + 1)
		}
	})
}

// accept ends a write with the outcome of an attempt. Sometimes the client then reuses the ID by mistake.
func (r *repeatedWrite) accept(o *op) {
	r.answer = o
	if txn, _ := o.outcome.Response.(*pb.TxnResponse); o.outcome.Repeated && txn.GetSucceeded() {
		o.w.mark("successful swap repeated")
	} else if o.outcome.Repeated {
		o.w.mark("repetition answered")
	}
	if o.w.users.IntN(10) == 0 {
		other := *r
		other.kind, other.request = opPut, &pb.PutRequest{Key: []byte("counter")}
		other.send()
	}
}

// send sends an attempt to a random member. It returns nil if that is down.
func (r *repeatedWrite) send() *op {
	w := r.client.w
	m := w.anyRunning()
	if m == nil {
		return nil
	}
	o := w.record(r.client, r.kind, m)
	o.request, o.attemptOf, o.principal = r.request, r, state.Principal{User: fmt.Sprint(r.client.id)}
	if r.first == nil {
		r.first = o
	}
	c := state.Command{Kind: commands[r.kind], Principal: o.principal}
	c.Encoded, _ = proto.Marshal(r.request)
	c.Identify(fmt.Sprint(r.id), c.Encoded, r.since)
	o.submit(c)
	return o
}

// submit proposes an encoded request as soon as the member of the operation runs.
func (o *op) submit(c state.Command) {
	command, _ := c.Append(o.number())
	o.m.later(time.Millisecond, func() {
		o.whenServing(func() {
			o.pending = o.m.step.Propose(command)
			o.m.watch(o)
		})
	})
}

// expireRequests regularly drops the records that existed half a second earlier.
func (w *world) expireRequests() {
	var view *state.View
	if m := w.anyRunning(); m != nil {
		view = m.state.View()
	}
	w.after(500*time.Millisecond, func() {
		if w.nemesis.over {
			return
		}
		if m := w.anyRunning(); m != nil && view != nil {
			o := w.record(&client{w: w, id: 1001}, opEvent, m)
			o.request, o.expiresUpTo = new(commandpb.TimestampRequest), uint64(view.Index) // the model ignores this request
			o.submit(state.Command{Kind: state.ExpireRequests, Encoded: binary.BigEndian.AppendUint64(nil, state.RequestsOf(view).End.Offset)})
		}
		w.expireRequests()
	})
}

func (w *world) pauseOften() {
	w.after(5*time.Second, func() {
		if !w.nemesis.over {
			w.nemesis.pause(w.nemesis.any())
			w.pauseOften()
		}
	})
}

// execution is what the model remembers of a write with an ID. Unlike a member, it never forgets one.
type execution struct {
	*op
	response string // without the revision
}

// attempt applies an attempt of a write with an ID.
func (m *model) attempt(o *op) string {
	r, tooOld := o.attemptOf, false
	var earlier *execution
	for i, e := range m.executions {
		if e.client == r.client && e.attemptOf.id == r.id {
			earlier = &m.executions[i]
		}
		if e.index > r.sinceIndex && e.index <= m.expiredUpTo {
			tooOld = true
		}
	}
	recorded := earlier != nil && earlier.index > m.expiredUpTo
	switch {
	case recorded && earlier.request != o.request:
		o.w.mark("reused ID refused")
		return text(nil, fault.RequestIDReused, m.revision)
	case recorded:
		return fmt.Sprintf("%s@%d", earlier.response, m.revision)
	case earlier != nil:
		o.w.mark("late attempt refused")
		return text(nil, fault.AttemptTooOld, m.revision)
	case tooOld:
		return text(nil, fault.AttemptTooOld, m.revision)
	}
	response := m.do(o.request)
	m.executions = append(m.executions, execution{o, response[:strings.LastIndex(response, "@")]})
	return response
}

// plain returns all attempts as one operation, with the result that the client has seen.
func (r *repeatedWrite) plain() linear.Operation {
	l := linear.Operation{Client: r.client.id, Kind: linear.Increment, Key: "counter", Call: r.first.call, Unknown: r.answer == nil}
	if q, ok := r.request.(*pb.TxnRequest); ok {
		put := q.Success[0].GetRequestPut()
		l.Kind, l.Key, l.Value, l.Old = linear.Swap, string(put.Key), string(put.Value), string(q.Compare[0].GetValue())
	}
	if l.Unknown {
		return l
	}
	l.Return = r.answer.ret
	switch response := r.answer.outcome.Response.(type) {
	case *pb.PutResponse:
		l.Revision, l.Count = response.Header.Revision, response.PrevKv.GetVersion()+1
	case *pb.TxnResponse:
		l.Revision, l.Done = response.Header.Revision, response.Succeeded
	}
	return l
}
