package gate

import (
	"cmp"
	"context"
	"hash/maphash"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

const noDeadline time.Duration = math.MaxInt64

// attempt describes a call that this member cannot serve yet.
type attempt struct {
	left    time.Duration // time until the call's deadline, or noDeadline
	outage  time.Duration // time since the member held the first call of this outage
	history history

	reads     bool
	stream    bool // clients reopen streams indefinitely, and leases expire while a stream is held
	announced bool // the client has sent rpc.HandBack, so it has other endpoints and enough attempts

	leaderless bool // the whole cluster may be unavailable
	starting   bool // the member has not been in contact with a leader since its start
}

// hold returns how long the call waits before it is handed back. timeout is the request timeout, which is how long an
// attempt lasts with etcd.
func (a attempt) hold(timeout time.Duration) time.Duration {
	short := timeout / 64
	if a.reads || a.announced {
		// 100 attempts last until the deadline, or for more than a minute.
		short = min(max(short, a.left/32), timeout/8)
	}
	short = max(short, timeout/8-a.outage) // most elections end before any call is handed back
	short = min(short, a.left/4)

	var long time.Duration
	switch {
	case a.stream, a.announced, a.history == movedOn:
	case a.leaderless && a.starting:
		long = 4 * timeout // etcd accepts no connections in this state, so its clients use no attempts
	case a.history == returned:
		long = 2 * timeout // makes up for a short first hold
	case a.leaderless:
		long = timeout // this may be the client's only attempt
	}
	forOthers := max(a.left/4, time.Second)
	return max(short, min(long, a.left-forOthers))
}

// history is what a member has seen of a call and its connection during an outage.
type history int

const (
	untried  history = iota // no call of the connection was handed back
	movedOn                 // other calls were handed back, so the client probably knows a working member
	returned                // this call was handed back before, so the client probably knows no working member
)

// callID recognizes the attempts of one call, which have the same connection, request and deadline. A mistake only
// changes the length of a hold.
type callID struct {
	callKey
	arrived  time.Time
	deadline time.Time // zero if there is none
}

type callKey struct {
	connection, request uint64 // hashes of the client's address, and of the method and request
	hasDeadline         bool
}

const (
	// returnTime is how soon an equal request without a deadline must arrive to count as the same call.
	returnTime = 500 * time.Millisecond

	// rememberedMax limits the memory of an outage to a few megabytes.
	rememberedMax = 1 << 16
)

var callSeed = maphash.MakeSeed()

func identify(ctx context.Context, method string, request any) (id callID) {
	if from, ok := peer.FromContext(ctx); ok && from.Addr != nil {
		id.connection = maphash.String(callSeed, from.Addr.String())
	}
	message, _ := request.(proto.Message)
	encoded, _ := proto.MarshalOptions{}.MarshalAppend([]byte(method), message) // the handler rejects invalid requests
	id.request = maphash.Bytes(callSeed, encoded)
	id.arrived = time.Now()
	id.deadline, id.hasDeadline = ctx.Deadline()
	return id
}

// outage remembers the calls that a member has handed back since it was last in contact with a leader.
type outage struct {
	began time.Time

	mu struct {
		sync.Mutex
		connections map[uint64]bool
		calls       map[callKey]time.Time // the latest deadline, or else arrival, that a returning call can have
	}
}

func newOutage() *outage {
	o := &outage{began: time.Now()}
	o.mu.connections, o.mu.calls = map[uint64]bool{}, map[callKey]time.Time{}
	return o
}

func (o *outage) handBack(id callID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.mu.calls) == rememberedMax {
		clear(o.mu.calls)
	}
	if len(o.mu.connections) == rememberedMax {
		clear(o.mu.connections)
	}
	o.mu.connections[id.connection] = true
	latest := time.Now().Add(returnTime)
	if id.hasDeadline {
		// An attempt carries its remaining time, so delays shift its deadline. That of the client's next call is later
		// by at least the whole hold.
		latest = id.deadline.Add(time.Since(id.arrived) / 2)
	}
	if latest.After(o.mu.calls[id.callKey]) {
		o.mu.calls[id.callKey] = latest
	}
}

func (o *outage) historyOf(id callID) history {
	o.mu.Lock()
	defer o.mu.Unlock()
	if cmp.Or(id.deadline, id.arrived).Before(o.mu.calls[id.callKey]) {
		return returned
	}
	if o.mu.connections[id.connection] {
		return movedOn
	}
	return untried
}
