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
	left   time.Duration // time until the call's deadline, or noDeadline
	outage time.Duration // time since the member held the first call of this outage
	fate   fate

	reads     bool
	stream    bool // clients reopen streams indefinitely, and leases expire while a stream is held
	announced bool // the client has sent extension.HandBackHeader, so it has other endpoints and enough attempts

	leaderless bool // the whole cluster may be unavailable
	starting   bool // the member has not been in contact with a leader since its start
}

// The simple way to hand a call back is at once. That suits a client that knows a working member, but etcd's Go client
// makes only 100 attempts, about 25 ms apart. It would use them up within three seconds, and fail in an election or a restart
// that it outlasts with etcd, where each attempt waits for the request timeout. The other simple way, to hold each call for
// that timeout, is no better than etcd for a client that could have gone elsewhere.
//
// A member cannot know which client it has, so it goes by what the client has done during this outage:
//
//   - Its first call may be its only attempt. If the whole cluster may be down, that call waits as it would with etcd.
//   - If that call does not come back but other calls arrive, it was served elsewhere. These get a short hold.
//   - If a call comes back, no other member has served it, and it gets a long hold.
//
// Two invariants hold whatever the member concludes. The 100 attempts of a call together last longer than one request
// timeout, and a hold leaves a part of the call's time for another member. The factors below follow from them, and are
// rounded to powers of two. The figures are those for the default request timeout of 7 s.

// shortestHold is 0.1 s. It is the shortest that lets 100 attempts last for longer than the timeout.
func shortestHold(timeout time.Duration) time.Duration { return timeout / 64 }

// electionTime is 0.9 s. The request timeout is 5 s plus two election timeouts, so this is about one of the latter.
func electionTime(timeout time.Duration) time.Duration { return timeout / 8 }

// hold returns how long the call waits before it is handed back. timeout is the request timeout, which is how long an
// attempt lasts with etcd.
func (a attempt) hold(timeout time.Duration) time.Duration {
	// After a long hold, one other member still needs time to serve the call. A second is enough for an election.
	forOthers := max(a.left/4, time.Second)
	return max(a.shortHold(timeout), min(a.longHold(timeout), a.left-forOthers))
}

// shortHold is the hold for a client that probably knows a working member.
func (a attempt) shortHold(timeout time.Duration) time.Duration {
	hold := shortestHold(timeout)
	if a.reads || a.announced {
		// These clients would repeat the call until its deadline. If each attempt takes 1/32 of the remaining time, 100 of
		// them take 96 %. With a distant deadline, they last for more than a minute.
		hold = min(max(hold, a.left/32), electionTime(timeout))
	}
	hold = max(hold, electionTime(timeout)-a.outage) // most elections end before any call is handed back
	return min(hold, a.left/4)                       // after three failed members of seven, 42 % of the time is left
}

// longHold is the hold for a client that may have to outlast the outage here, and 0 for other clients.
func (a attempt) longHold(timeout time.Duration) time.Duration {
	switch {
	case a.stream, a.announced, a.fate == movedOn:
		return 0
	case a.leaderless && a.starting:
		// etcd accepts no connections in this state, so its clients wait without using attempts. No hold can match that,
		// and the factor is a compromise: 100 attempts last for 47 minutes, while a client with a working member loses 28 s once.
		return 4 * timeout
	case a.fate == returned:
		return 2 * timeout // with etcd, this attempt and the previous one would have lasted that long together
	case a.leaderless:
		return timeout // this may be the client's only attempt
	}
	return 0
}

// fate is what has become of a call and its connection so far during an outage.
type fate int

const (
	untried  fate = iota // no call of the connection was handed back
	movedOn              // other calls were handed back, so the client probably knows a working member
	returned             // this call was handed back before, so the client probably knows no working member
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

func (o *outage) fateOf(id callID) fate {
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
