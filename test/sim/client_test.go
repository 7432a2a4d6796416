//go:build process

package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

type kind int

const (
	opPut kind = iota
	opDelete
	opTxn
	opCompact
	opGrant
	opRevoke
	opExpire
	opKeepAlive
	opNode
	opRange
	opSerializable
	kinds                    // number of client operations
	opCheckpoint kind = iota // by a leader
	opNodeExpire
	opEvent
	opAuth  // users and roles
	opAlarm // stops all changes of data
	opAdd   // members
	opRemove
	opUpdate
	opPromote
	opPublish
	opAddWitness
)

// commands maps operations to the commands of package state.
var commands = map[kind]state.Kind{
	opPut: state.Put, opDelete: state.DeleteRange, opTxn: state.Txn, opCompact: state.Compact,
	opNode: state.Tree, opGrant: state.LeaseGrant, opRevoke: state.LeaseRevoke, opExpire: state.LeaseExpire,
	opEvent: state.Timestamp,
	opAuth:  state.Auth, opAlarm: state.Alarm, opAdd: state.MemberAdd, opRemove: state.MemberRemove, opUpdate: state.MemberUpdate, opPromote: state.MemberPromote, opPublish: state.Publish, opAddWitness: state.WitnessAdd,
}

// op is one operation of a client.
type op struct {
	w         *world
	id        uint64
	client    *client
	kind      kind
	request   proto.Message
	principal state.Principal
	m         *member
	pending   *replica.Call[state.Outcome]
	from      run             // the process that answers
	floor     uint64          // newest index that any client had seen when it was called
	onDone    func()          // called when it ends
	term      uint64          // the only term in which it may be applied; 0: any
	decided   bool            // proposed by a leader's task
	clock     time.Duration   // time on that leader's clock
	clocks    []time.Duration // time on all clocks when it was called or decided
	lease     *leaseHistory   // the lease when it was called
	leaseGone bool            // the lease had expired
	outcome   state.Outcome
	permitted bool // as of the view of the member that received it

	attemptOf   *repeatedWrite // nil if it has no ID
	expiresUpTo uint64         // it drops the records of IDs up to this index

	// As seen by the client.
	call, ret time.Duration
	done      bool
	unknown   bool // no response
	canceled  bool // by the client
	refused   bool // refused before it was proposed, so it must never be executed
	err       error
	response  string
	seen      int64 // revision of the response
	denied    bool  // a read without the right

	// In the log; 0: not in the log.
	index     uint64
	at        uint64 // term
	position  int    // among all commands
	revision  int64
	changes   bool
	committed string
}

func (o *op) String() string {
	return fmt.Sprintf("operation %d of client %d at member %d, %T{%v}, from %v to %v", o.id, o.client.id, o.m.id, o.request, o.request, o.call, o.ret)
}

// run identifies a process of a member.
type run struct {
	member uint64
	number int
}

// client calls one operation after the other.
type client struct {
	w       *world
	id      int
	login   login
	member  *member // that it calls
	stopped bool
}

// next calls the next operation after a random pause.
func (c *client) next() {
	w := c.w
	pause := time.Duration(w.users.ExpFloat64() * float64(w.think))
	w.after(pause, func() {
		if c.stopped {
			return
		}
		if c.member == nil || !c.member.up || w.users.IntN(20) == 0 {
			present := w.serving()
			c.member = present[w.users.IntN(len(present))]
		}
		if !c.member.up || c.member.paused && w.users.IntN(2) == 0 {
			c.next()
			return
		}
		if w.secured && w.managing.IntN(8) == 0 {
			c.login.renew(c.member)
		}
		c.begin(c.choose()).onDone = c.next
	})
}

func (c *client) choose() kind {
	sum := 0
	for _, n := range c.w.mix {
		sum += n
	}
	n := c.w.users.IntN(sum)
	k := opPut
	for n -= c.w.mix[k]; n >= 0; n -= c.w.mix[k] {
		k++
	}
	return k
}

// begin calls an operation of the client's member.
func (c *client) begin(k kind) *op {
	w := c.w
	o := w.newOp(c, k, c.member)
	o.request = o.makeRequest()
	m := c.member
	w.note("call", uint64(c.id), uint64(k), m.id)
	execute := func() {
		o.principal = m.identify(c.login)
		if k == opExpire {
			o.principal = state.Cluster // a client cannot propose it
		}
		switch k {
		case opSerializable:
			o.read()
			return
		case opKeepAlive:
			o.keepAlive()
			return
		case opRange:
			o.pending = m.step.Barrier()
		default:
			o.pending = m.step.Propose(o.encode())
		}
		m.watch(o)
	}
	// The way from the client to the member.
	m.later(time.Duration(w.users.IntN(2000))*time.Microsecond, func() { o.whenServing(execute) })
	return o
}

// record adds an operation without a timeout.
func (w *world) record(c *client, k kind, m *member) *op {
	o := &op{w: w, id: uint64(len(w.history)), client: c, kind: k, m: m, from: run{m.id, m.run}, call: w.now, floor: w.floor}
	w.history = append(w.history, o)
	return o
}

// newOp adds an operation with a timeout.
func (w *world) newOp(c *client, k kind, m *member) *op {
	o := w.record(c, k, m)
	run := m.run
	w.after(w.timeout, func() {
		if o.done {
			return
		}
		if m.run == run && o.pending != nil {
			o.pending.Cancel()
			if !o.poll() { // it may have been answered already
				o.canceled = true
				o.finish(true, fault.Timeout)
			}
			return
		}
		o.abandon()
	})
	return o
}

// watch checks for the response until there is one.
func (m *member) watch(o *op) {
	if !o.poll() {
		m.ops = append(m.ops, o)
		m.scheduleRound()
	}
}

// encode returns the command with the number of the operation.
func (o *op) encode() []byte {
	c := state.Command{Kind: commands[o.kind], Term: state.Term(o.term), Principal: o.principal, Request: o.request}
	o.permitted = o.m.state.View().Access(o.principal).Command(c) == nil
	if q, ok := o.request.(nodeRequest); ok {
		c.Encoded = q.Append(nil)
	}
	b, err := c.Append(o.number())
	if err != nil {
		o.w.fail("encode %v: %v", o, err)
	}
	return b
}

// number returns the number of the operation, which precedes its command in the log.
func (o *op) number() []byte { return binary.BigEndian.AppendUint64(nil, o.id) }

const numberBytes = 8

// poll finishes the operation if there is an outcome. It returns true if the
// operation is done.
func (o *op) poll() bool {
	if o.done {
		return true
	}
	outcome, err, there := o.pending.Outcome()
	if !there {
		return false
	}
	w := o.w
	switch {
	case err != nil:
		// An error that is no fault comes from raft: the membership change is
		// invalid.
		o.refused = errors.Is(err, fault.TooManyRequests) || fault.Of(err) == nil
		if o.refused {
			w.mark("refused and not executed")
		}
		o.finish(!o.refused, err)
	case o.kind == opRange:
		// The handler reads after a short delay.
		o.m.later(time.Duration(w.users.IntN(300))*time.Microsecond, func() {
			if !o.done {
				o.read()
			}
		})
	default:
		o.response = outcomeText(outcome)
		o.seen, o.outcome = int64(outcome.Revision), outcome
		if o.index == 0 {
			w.fail("%v is answered, but not in the log", o)
		}
		if o.response != o.committed {
			w.fail("%v is answered with\n%s\nexpected\n%s", o, o.response, o.committed)
		}
		if uint64(o.m.state.View().Index) < o.index {
			w.fail("%v is answered by a member that has not applied it", o)
		}
		o.m.observeServed(uint64(o.m.state.View().Index))
		o.finish(false, nil)
		w.floor = max(w.floor, o.index)
	}
	return true
}

// read reads from the member's view.
func (o *op) read() {
	w, m := o.w, o.m
	v := m.state.View()
	m.observeServed(uint64(v.Index))
	q := o.request.(*pb.RangeRequest)
	refusal := w.oracle.accountsAt(v.Index).refuse(v.Format, o.principal, q, nil)
	if got := fault.Of(v.Access(o.principal).Read(q.Key, q.RangeEnd)); got != refusal {
		w.fail("%v by %+v at index %d: %v, expected %v", o, o.principal, v.Index, got, refusal)
	}
	if o.denied = refusal != nil; o.denied {
		w.mark("read refused")
		o.response = refusal.Text
	} else if o.response = readView(m, q); o.response == "" {
		o.abandon()
		return
	}
	o.seen = int64(v.Revision)
	if o.kind == opRange && uint64(v.Index) < o.floor {
		w.fail("%v reads at index %d, but %d was answered before", o, v.Index, o.floor)
	}
	if o.kind == opRange {
		w.floor = max(w.floor, uint64(v.Index))
	} else if uint64(v.Index) < w.floor {
		w.mark("serializable read of old data")
	}
	o.finish(false, nil)
}

// readView returns a member's response to a range request as text, or "" if its storage engine is damaged.
func readView(m *member, q *pb.RangeRequest) string {
	v := m.state.View()
	a, err := v.Range(q)
	if err != nil {
		f := fault.Of(err)
		if f == nil {
			m.readFailed("range", err)
			return ""
		}
		if errors.Is(err, fault.Compacted) {
			m.w.mark("read of a compacted revision")
		}
		return text(nil, f, int64(v.Revision))
	}
	return text(state.Decode(a), nil, int64(v.Revision))
}

// finish ends the operation for the client.
func (o *op) finish(unknown bool, err error) {
	o.done, o.unknown, o.err, o.ret = true, unknown, err, o.w.now
	o.w.note("return", uint64(o.client.id), uint64(o.kind), uint64(o.seen))
	if o.onDone != nil {
		o.onDone()
	}
}

// checkAnsweredOnce checks at the end of the run that there was no second response.
func (o *op) checkAnsweredOnce() {
	if o.pending == nil {
		return
	}
	outcome, err, there := o.pending.Outcome()
	switch {
	case o.canceled && there:
		o.w.fail("%v was canceled, but answered later", o)
	case !o.unknown && o.done && (!there || !errors.Is(err, o.err) || o.kind != opRange && int64(outcome.Revision) != o.seen && err == nil):
		o.w.fail("%v was answered twice: with %v, later with %v", o, o.err, err)
	}
}

// abandon finishes the operation when its member has stopped.
func (o *op) abandon() {
	if !o.done {
		o.finish(true, fault.Stopped)
	}
}

func newRange(key, end []byte) *pb.RangeRequest { return &pb.RangeRequest{Key: key, RangeEnd: end} }

func (w *world) key() []byte { return fmt.Appendf(nil, "k%02d", w.users.IntN(w.setup.keys)) }

func (o *op) makeRequest() proto.Message {
	w := o.w
	r := w.users
	span := func() (key, end []byte) {
		key = w.key()
		if w.plain {
			return key, nil
		}
		switch r.IntN(4) {
		case 0:
			end = w.key()
			if string(end) <= string(key) {
				end = []byte{0}
			}
		case 1:
			key, end = []byte("k"), []byte("l")
		}
		return key, end
	}
	lease := func() int64 { return 1 + r.Int64N(6) }
	put := func(key []byte) *pb.PutRequest {
		q := &pb.PutRequest{Key: key, Value: fmt.Appendf(nil, "v%d", o.id), PrevKv: r.IntN(4) == 0}
		q.Value = append(q.Value, make([]byte, w.padding)...)
		if w.leases && r.IntN(3) == 0 {
			q.Lease = lease()
		}
		return q
	}
	read := func() *pb.RangeRequest {
		q := &pb.RangeRequest{}
		q.Key, q.RangeEnd = span()
		if !w.plain && r.IntN(4) == 0 {
			q.Limit = 1 + r.Int64N(4)
		}
		if !w.plain && r.IntN(4) == 0 {
			q.Revision = max(0, w.oracle.model.revision-r.Int64N(30)+2)
		}
		return q
	}
	switch o.kind {
	case opPut:
		q := put(w.key())
		if w.nodes && r.IntN(6) == 0 {
			q.Key = []byte(w.nodeKey())
		}
		if r.IntN(20) == 0 {
			q.Value = append(q.Value, make([]byte, 200+r.IntN(3000))...) // larger than a batch, or a sector
		}
		if !w.plain && r.IntN(20) == 0 {
			q.Value, q.IgnoreValue = nil, true
		}
		return q
	case opDelete:
		q := &pb.DeleteRangeRequest{PrevKv: r.IntN(3) == 0}
		q.Key, q.RangeEnd = span()
		if r.IntN(2) == 0 {
			q.RangeEnd = nil
		}
		return q
	case opTxn:
		key := w.key()
		c := &pb.Compare{Key: key, Result: pb.Compare_CompareResult(r.IntN(4))}
		current := w.oracle.model.get(string(key), w.oracle.model.revision)
		switch {
		case w.plain && current == nil:
			c.Target, c.Result = pb.Compare_CREATE, pb.Compare_EQUAL
			c.TargetUnion = &pb.Compare_CreateRevision{}
		case w.plain:
			c.Target, c.Result = pb.Compare_VALUE, pb.Compare_EQUAL
			c.TargetUnion = &pb.Compare_Value{Value: current.Value}
		case r.IntN(2) == 0:
			c.Target, c.Result = pb.Compare_MOD, pb.Compare_EQUAL
			c.TargetUnion = &pb.Compare_ModRevision{ModRevision: current.GetModRevision()}
		case r.IntN(2) == 0:
			c.Target = pb.Compare_VALUE
			c.TargetUnion = &pb.Compare_Value{Value: current.GetValue()}
		case r.IntN(2) == 0:
			c.Target = pb.Compare_VERSION
			c.TargetUnion = &pb.Compare_Version{Version: r.Int64N(4)}
		default:
			c.Target = pb.Compare_CREATE
			c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: current.GetCreateRevision()}
		}
		q := &pb.TxnRequest{Compare: []*pb.Compare{c}}
		q.Success = append(q.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(key)}})
		if w.plain {
			return q
		}
		for range r.IntN(3) {
			q.Success = append(q.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: read()}})
		}
		if other := w.key(); string(other) != string(key) {
			if r.IntN(2) == 0 {
				q.Success = append(q.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(other)}})
			} else {
				q.Success = append(q.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: other, PrevKv: true}}})
			}
		}
		if r.IntN(2) == 0 {
			q.Failure = append(q.Failure, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: read()}})
		} else {
			q.Failure = append(q.Failure, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: w.key()}}})
		}
		return q
	case opNode:
		return o.makeNodeRequest()
	case opGrant:
		q := &pb.LeaseGrantRequest{ID: lease(), TTL: 1 + r.Int64N(10)}
		if r.IntN(6) == 0 {
			q.TTL *= 1000
		}
		return q
	case opKeepAlive:
		q := &pb.LeaseKeepAliveRequest{ID: lease()}
		if q.ID > 3 && r.IntN(20) > 0 {
			q.ID -= 3 // the other leases expire
		}
		o.clocks, o.lease = w.clocks(), w.oracle.leases[q.ID]
		o.leaseGone = o.lease != nil && o.lease.gone
		return q
	case opRevoke:
		return &pb.LeaseRevokeRequest{ID: lease()}
	case opExpire:
		// As a leader would, whose term may be over.
		o.term = max(1, o.m.r.Status().Term-r.Uint64N(2))
		expired := func() *commandpb.ExpiredLease {
			e := &commandpb.ExpiredLease{ID: lease()}
			if l := w.oracle.model.lease(e.ID); l != nil {
				e.Since = l.since
			}
			return e
		}
		return &commandpb.LeaseExpireRequest{Leases: []*commandpb.ExpiredLease{expired(), expired()}}
	case opCompact:
		return &pb.CompactionRequest{Revision: max(0, w.oracle.model.revision-r.Int64N(20)+1)}
	}
	return read()
}
