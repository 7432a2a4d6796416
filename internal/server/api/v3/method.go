package v3

import (
	"cmp"
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// method is a unary method that is served from bytes to bytes. M is its request.
//
// A request takes one of two paths. On the goroutine that reads the connection, it
// joins a batch of proposals or of reads and is answered by Respond. If it may have
// to wait for something else too, such as memory for a large response, it has a
// goroutine of its own.
type method[M message] struct {
	// The description.
	service string // default KV
	name    string
	kind    state.Kind // kind of the commands that it proposes; 0 if it only reads
	decode  func(in []byte, r M) (ok bool)
	check   func(r M) error
	needs   func(r M) (n needs, blocks bool)                                             // nil: a commit
	read    func(ctx context.Context, view *state.View, r M, out []byte) ([]byte, error) // answers requests that need no commit
	after   func(ctx context.Context, r M) error                                         // waits for more after the commit; nil: nothing

	// Set by handle.
	*server
	calls    *gate.Method
	requests *sync.Pool // request messages are reused, so nothing may retain them
}

type message interface {
	proto.Message
	Reset()
}

// needs is what has to happen before a request can be answered.
type needs int

const (
	commit  needs = iota // its command is committed and applied here
	barrier              // all that was committed before it is applied here
	nothing
)

// handle registers a method.
func handle[M message](s *server, r Registrar, calls *gate.Calls, m method[M]) {
	service := cmp.Or(m.service, pb.KV_ServiceDesc.ServiceName)
	m.server, m.calls = s, calls.Method(service, m.name)
	m.requests = &sync.Pool{New: func() any {
		var none M
		return none.ProtoReflect().New().Interface()
	}}
	r.Handle("/"+service+"/"+m.name, m.handle)
}

// handle is the method's rpc.Handler.
func (m *method[M]) handle(ctx context.Context, in, out []byte, mayBlock bool) ([]byte, rpc.Next, error) {
	began, size := time.Now(), len(out)
	ctx, sampled := m.calls.Trace(ctx)
	if sampled && !mayBlock {
		return out, rpc.Block, nil // a batch has no contexts with values
	}
	if !mayBlock && m.gate.HandBack.Holds(ctx) {
		return out, rpc.Block, nil
	}
	r, ok := m.request(in)
	defer m.free(r)
	need, blocks := commit, false
	if m.needs != nil {
		need, blocks = m.needs(r)
	}
	grant := m.requestedLease(ctx, r)
	blocks = blocks || grant != nil
	client := m.gate.Clients.Of(ctx)
	client.Competes(began)
	var write gate.Write
	if ok && !mayBlock {
		if need == commit && !blocks {
			command := state.Command{Kind: m.kind, Request: r, Encoded: in}
			blocks = !m.gate.Writes.Prepare(ctx, &write, client, command, began)
		}
		if blocks {
			return out, rpc.Block, nil
		}
	}

	if mayBlock {
		ctx = m.gate.Audit.WithNotes(ctx)
	}
	meter := m.gate.Clients.Meter(client, gate.KeyOf(r))
	call := gate.Call{Context: ctx, Responder: m, Began: began, Meter: meter}
	var err error
	if mayBlock {
		err = m.calls.BeginOrHandBack(ctx, r)
	} else {
		err = m.calls.Begin(ctx, r)
	}
	if err == nil && !ok {
		err = unreadable(in, r)
	}
	if err == nil {
		err = m.check(r)
	}
	var response proto.Message
	switch {
	case err != nil:
	case grant != nil:
		out, response, err = m.respondWithLease(ctx, grant, r, in, out)
	case mayBlock || need == nothing:
		out, response, err = m.respond(ctx, began, need, r, in, out)
	case need == barrier:
		m.gate.Reads.Enqueue(call, in)
		return out, rpc.Wait, nil
	default:
		m.gate.Writes.Enqueue(call, &write)
		return out, rpc.Wait, nil
	}
	size = len(out) - size
	if mayBlock {
		size += rpc.PiecesBytes(ctx)
	}
	return out, rpc.Answer, m.end(&call, err, in, gate.Messages{Response: response, ResponseBytes: size, User: write.User()})
}

// respond waits for what a request needs and appends its response. It also returns that of a
// command as a message.
func (m *method[M]) respond(ctx context.Context, began time.Time, need needs, r M, in, out []byte) ([]byte, proto.Message, error) {
	if need != commit {
		view, err := m.gate.Reads.View(ctx, need == barrier)
		out, err = m.respondToRead(ctx, began, view, err, r, out)
		return out, nil, err
	}
	outcome, err := m.gate.Writes.ProposeOnce(ctx, m.kind, r, in)
	if err == nil && m.after != nil {
		err = m.after(ctx, r)
	}
	out, err = m.respondToWrite(&outcome, err, out)
	return out, outcome.Response, err
}

// Respond appends the response to a request that has waited in a batch. If the method has
// commands, the request is one: a transaction that only reads never waits in a batch,
// since txnNeeds says that it blocks.
func (m *method[M]) Respond(c *gate.Call, out []byte) ([]byte, error) {
	size := len(out)
	var response proto.Message
	var err error
	if m.kind != 0 {
		var outcome *state.Outcome
		outcome, err = m.gate.Writes.OutcomeOf(c, m.kind)
		if out, err = m.respondToWrite(outcome, err, out); err == nil {
			response = outcome.Response
		}
	} else {
		var view *state.View
		view, err = m.gate.Reads.ViewFor(c)
		r, _ := m.request(c.Request)
		defer m.free(r)
		out, err = m.respondToRead(c.Context, c.Began, view, err, r, out)
	}
	return out, m.end(c, err, c.Request, gate.Messages{Response: response, ResponseBytes: len(out) - size, User: c.User})
}

func (m *method[M]) respondToRead(ctx context.Context, began time.Time, view *state.View, err error, r M, out []byte) ([]byte, error) {
	if err == nil {
		out, err = m.read(ctx, view, r, out)
	}
	m.gate.Durations.Observe(m.kind, began, err)
	return out, err
}

func (m *method[M]) respondToWrite(outcome *state.Outcome, err error, out []byte) ([]byte, error) {
	if err != nil {
		return out, err
	}
	response := outcome.Response.(headerResponse)
	m.fill(response.GetHeader())
	return wire.Append(out, response)
}

// end ends a call with the encoding of its request.
func (m *method[M]) end(c *gate.Call, err error, in []byte, call gate.Messages) error {
	var r M
	logged := false
	cost := usage.Call{
		Meter: c.Meter.(*usage.Meter), Received: len(in), Sent: call.ResponseBytes, Writes: call.Response != nil && m.kind != state.LeaseRevoke,
	}
	err = m.calls.End(c.Context, c.Began, err, cost, func() gate.Messages {
		if !logged {
			logged = true
			var ok bool
			if r, ok = m.request(in); !ok {
				_ = proto.Unmarshal(in, r) // the logs show what can be read
			}
		}
		call.Request, call.RequestBytes = r, len(in)
		return call
	})
	if logged {
		m.free(r)
	}
	return err
}

// request decodes a request. Its fields alias the bytes of in.
func (m *method[M]) request(in []byte) (r M, ok bool) {
	r = m.requests.Get().(M)
	return r, m.decode(in, r)
}

func (m *method[M]) free(r M) {
	r.Reset()
	m.requests.Put(r)
}

// unreadable returns the error for a request that is not a message.
func unreadable(in []byte, r proto.Message) error {
	return status.Errorf(codes.Internal, "grpc: error unmarshalling request: %v", proto.Unmarshal(in, r))
}

// malformed is like unreadable, but for a message of a stream.
func malformed(in []byte, r proto.Message) error {
	return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", proto.Unmarshal(in, r))
}
