// Package peer connects the members of a cluster. It transports raft messages,
// snapshots and calls between members that have identified themselves, and never
// interprets them. PROTOCOL.md defines the bytes.
//
// The side that has something to send opens the connection, or has the other side open it
// if it cannot (callback.go). Each member has up to three permanent connections to every
// other one (urgent, log, calls) and one for each snapshot, so that a heartbeat never waits
// behind a gigabyte of data.
//
//	P1: Send does not block, and retains nothing but the messages.
//	P2: a message is delivered at most once, and messages of a channel are
//	    delivered in the order in which they were sent. What a broken connection
//	    had taken is lost, and reported.
//	P3: a message is delivered only to the member and cluster it is addressed to,
//	    and comes from the member it names.
//	P4: a removed member learns of its removal from any member that it calls.
//	P5: a snapshot is delivered only when all of it is durable here and its
//	    checksums are right. It is never held in memory. If its connection breaks,
//	    it continues on the next one.
//	P6: after Run returns, no goroutine is left.
package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Channel is one of the kinds of connections between two members.
type Channel uint8

const (
	None     Channel = 0 // the caller only asks which member answers
	Urgent   Channel = 1 // heartbeats, votes, acknowledgements: small, and never delayed
	Log      Channel = 2 // entries, to followers or forwarded to the leader
	Calls    Channel = 3
	Snapshot Channel = 4
)

// Options of Peers. Cluster, ID, Incarnation and Deliver have no default.
type Options struct {
	Cluster     uint64
	ID          uint64
	Incarnation uint64 // number of this run; higher than that of any earlier run
	Token       uint64 // random token of this run: see Run
	Version     string // server version, which other members see in Status
	Dir         string // of the files that SnapshotFile names; may be empty

	// Dial connects to an address of a member. Default: plain TCP to the host
	// of an http URL.
	Dial func(ctx context.Context, url string) (net.Conn, error)

	// Verify returns an error unless the other end of a connection has proved to be the
	// member that its hello names. Default: hellos are trusted.
	Verify func(conn net.Conn, id uint64) error

	// Requested is called with each connection from another member that has been accepted, so
	// that it is not closed in favour of new ones. Default: nothing.
	Requested func(net.Conn)

	// Deliver receives the messages of other members. It must not block.
	Deliver func(*pb.Message)

	// Unreachable reports that messages to a member were lost. Send may call it,
	// so it must not block.
	Unreachable func(id uint64)

	// ProcessEnded reports that the process of a member has ended: it closed a
	// connection, and the next one was refused. It must not block.
	ProcessEnded func(id uint64)

	// SnapshotSent reports whether a snapshot reached a member. It must not block.
	SnapshotSent func(id uint64, ok bool)

	// WriteSnapshot writes the state of this member at some index, which must be at
	// least index, and returns the metadata of what it wrote. Receiver(ctx) returns
	// the recipient. Default: no snapshots are sent.
	WriteSnapshot func(ctx context.Context, index uint64, w io.Writer) (*pb.SnapshotMetadata, error)

	// AdmitSnapshotChunk is called before a chunk of a snapshot is written, with the bytes
	// received so far and its size, both uncompressed. An error ends the transfer. Default: all are admitted.
	AdmitSnapshotChunk func(received, chunk int64) error

	// SnapshotReceived receives a MsgSnap whose data is durable. Default: Deliver.
	SnapshotReceived func(m *pb.Message) error

	// Leader returns the leader that this member follows, or 0. While there is one,
	// only the leader may send a snapshot, and members that are unknown here are
	// refused. Default: no leader.
	Leader func() uint64

	// RemovalReported is called when another member reports that this one was
	// removed from the cluster. It must not block. Status names the members that
	// report it.
	RemovalReported func()

	// Lineage returns the history of this member, RecordedRun the latest run of a member that the cluster has
	// recorded: see identity.go. They must not block. Default: both are unknown.
	Lineage     func() lineage.Lineage
	RecordedRun func(id uint64) Run

	// Authenticated reports whether the other end of a connection has a trusted certificate. Default: it has none.
	Authenticated func(net.Conn) bool

	// ForeignerCalled is called for each connection of a Foreigner. It must not block.
	ForeignerCalled func(Foreigner)

	MessageBytes   int           // largest message or call; default 64 MiB
	QueueMessages  int           // maximum messages queued per channel; default 4096
	QueueBytes     int           // maximum bytes queued per channel; default 128 MiB
	BatchBytes     int           // target size of one write to a connection; default 256 KiB
	SnapshotRate   int64         // bytes per second to one member; default 0: no limit
	SnapshotPause  time.Duration // how long an interrupted snapshot stays resumable; default 10 min
	CallsMax       int           // maximum concurrent calls from one member; default 64
	DialTimeout    time.Duration // time limit for connecting and exchanging hellos; default 5 s
	ReadTimeout    time.Duration // how long a connection may receive nothing; default 5 s
	WriteTimeout   time.Duration // how long a write may make no progress; default 5 s
	PingInterval   time.Duration // default 1 s, at most a quarter of ReadTimeout
	BackoffMin     time.Duration // initial delay between connection attempts; default 50 ms
	BackoffMax     time.Duration // maximum delay between connection attempts; default 3 s
	DrainTime      time.Duration // time limit for sending queued messages when Run ends; default 200 ms
	ConnectionsMax int           // maximum incoming connections that have not sent a hello; default 256

	// NoCallbacks refuses to open connections that other members ask for. It is needed if incoming
	// connections are checked more strictly than outgoing ones: otherwise, a refused member could ask to be
	// dialed.
	NoCallbacks bool

	Jitter  func() float64   // returns a random number in [0,1); default math/rand
	Metrics *metric.Registry // default: not exported
	Logger  *slog.Logger     // default: none
}

func (o Options) withDefaults() Options {
	o.MessageBytes = cmp.Or(o.MessageBytes, 64<<20)
	o.QueueMessages = cmp.Or(o.QueueMessages, 4096)
	o.QueueBytes = cmp.Or(o.QueueBytes, 128<<20)
	o.BatchBytes = cmp.Or(o.BatchBytes, 256<<10)
	o.CallsMax = cmp.Or(o.CallsMax, 64)
	o.ConnectionsMax = cmp.Or(o.ConnectionsMax, 256)
	o.SnapshotPause = cmp.Or(o.SnapshotPause, 10*time.Minute)
	o.DialTimeout = cmp.Or(o.DialTimeout, 5*time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 5*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 5*time.Second)
	o.PingInterval = cmp.Or(o.PingInterval, time.Second)
	o.BackoffMin = cmp.Or(o.BackoffMin, 50*time.Millisecond)
	o.BackoffMax = cmp.Or(o.BackoffMax, 3*time.Second)
	// Long enough for a round trip. Raft repeats what is still queued then.
	o.DrainTime = cmp.Or(o.DrainTime, 200*time.Millisecond)
	o.PingInterval = min(o.PingInterval, o.ReadTimeout/4) // a ping may be three intervals late
	o.MessageBytes = max(o.MessageBytes, chunkBytes)
	if o.Dial == nil {
		o.Dial = dialPlain
	}
	if o.Verify == nil {
		o.Verify = func(net.Conn, uint64) error { return nil }
	}
	if o.Requested == nil {
		o.Requested = func(net.Conn) {}
	}
	if o.Unreachable == nil {
		o.Unreachable = func(uint64) {}
	}
	if o.ProcessEnded == nil {
		o.ProcessEnded = func(uint64) {}
	}
	if o.SnapshotSent == nil {
		o.SnapshotSent = func(uint64, bool) {}
	}
	if o.AdmitSnapshotChunk == nil {
		o.AdmitSnapshotChunk = func(int64, int64) error { return nil }
	}
	if o.SnapshotReceived == nil {
		o.SnapshotReceived = func(m *pb.Message) error { o.Deliver(m); return nil }
	}
	if o.Leader == nil {
		o.Leader = func() uint64 { return 0 }
	}
	if o.RemovalReported == nil {
		o.RemovalReported = func() {}
	}
	if o.Lineage == nil {
		o.Lineage = func() lineage.Lineage { return lineage.Lineage{} }
	}
	if o.RecordedRun == nil {
		o.RecordedRun = func(uint64) Run { return Run{} }
	}
	if o.Authenticated == nil {
		o.Authenticated = func(net.Conn) bool { return false }
	}
	if o.ForeignerCalled == nil {
		o.ForeignerCalled = func(Foreigner) {}
	}
	if o.Jitter == nil {
		o.Jitter = rand.Float64
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// jitter returns a random duration between half of d and d.
func (o *Options) jitter(d time.Duration) time.Duration {
	return d/2 + time.Duration(o.Jitter()*float64(d/2))
}

func (o *Options) backoff() pause.Backoff { return pause.Backoff{Min: o.BackoffMin, Max: o.BackoffMax} }

// Member is a member of the cluster and its addresses.
type Member struct {
	ID   uint64
	URLs []string
}

// Membership lists the members as of an index of the log.
type Membership struct {
	Index   uint64
	Members []Member // may include this member
	Removed []uint64 // all former members
}

// Status is what this member knows about another one.
type Status struct {
	ID             uint64
	URLs           []string
	Active         time.Time     // when the member became reachable; zero while it is unreachable
	LastAnswer     time.Time     // when it last responded to a ping; zero if it has not in this run
	RoundTrip      time.Duration // latest round-trip time
	RoundTrips     RoundTrips    // statistics of this run
	LostMessages   uint64        // messages that were not sent, or lost with a connection
	ClockAhead     time.Duration // difference of the wall clocks, exact to half a round trip
	Version        string        // its server version, as of the latest connection
	Err            error         // why the latest connection or attempt failed; nil while active
	ReportsRemoval bool          // it reports that this member was removed from the cluster
	Successor      uint64        // the member that now has its address and reported the removal; 0 if none
	QueuedBytes    int           // total over all channels

	// Connectivity in each direction. One direction is enough, because of callbacks.
	DialError   error     // error of the latest attempt to dial the member; nil if it succeeded
	DialFailing time.Time // when dialing began to fail; zero if it succeeded
	Calls       time.Time // when the member opened its urgent connection to this one; zero if it has none
}

// Peers holds the connections to the other members. Its methods are safe for
// concurrent use.
type Peers struct {
	// Immutable after New.
	o       Options
	metrics metrics
	epoch   time.Time

	// Immutable once Run is called; see Peers.ReceiveInto.
	beginSnapshot func() (staging.Writer, error)
	acceptsFiles  bool

	attempts atomic.Uint64
	members  atomic.Pointer[map[uint64]*member] // copied on write under mu
	changed  chan struct{}                      // capacity 1: added is not empty
	acceptor *acceptor

	mu struct {
		sync.Mutex
		membership Membership
		removed    map[uint64]bool
		handlers   map[string]Handler
		added      []func(context.Context) // goroutines that Run has yet to start
	}
}

// New returns Peers without members. It removes unfinished snapshots of earlier
// runs.
func New(o Options) (*Peers, error) {
	o = o.withDefaults()
	if o.ID == 0 || o.Deliver == nil {
		return nil, errors.New("peer: ID and Deliver must be given")
	}
	if err := prepareDir(o.Dir); err != nil {
		return nil, err
	}
	p := &Peers{o: o, metrics: newMetrics(o.Metrics), epoch: time.Now(), acceptor: newAcceptor(o), changed: make(chan struct{}, 1)}
	p.members.Store(&map[uint64]*member{})
	p.mu.removed = map[uint64]bool{}
	p.mu.handlers = map[string]Handler{}
	return p, nil
}

// Run serves incoming connections and connects to all members until ctx ends.
// Then it sends what is queued, for at most DrainTime, and closes all
// connections and the listener.
func (p *Peers) Run(ctx context.Context, listener net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	var failed error
	running.Go(func() {
		failed = p.accept(ctx, listener)
		cancel()
	})
	for ctx.Err() == nil {
		p.mu.Lock()
		added := p.mu.added
		p.mu.added = nil
		p.mu.Unlock()
		for _, run := range added {
			running.Go(func() { run(ctx) })
		}
		select {
		case <-p.changed:
		case <-ctx.Done():
		}
	}
	cancel()
	closed := listener.Close()
	running.Wait()
	p.acceptor.snapshot.close()
	if errors.Is(closed, net.ErrClosed) {
		closed = nil
	}
	return errors.Join(failed, closed)
}

// SetMembership replaces the list of members. A list with an older index than
// the current one is ignored.
func (p *Peers) SetMembership(ms Membership) {
	p.mu.Lock()
	if ms.Index < p.mu.membership.Index {
		p.mu.Unlock()
		return
	}
	for _, before := range p.mu.membership.Members {
		if !slices.ContainsFunc(ms.Members, func(m Member) bool { return m.ID == before.ID }) {
			p.mu.removed[before.ID] = true
		}
	}
	for _, id := range ms.Removed {
		p.mu.removed[id] = true
	}
	p.mu.membership = ms

	old := *p.members.Load()
	now := make(map[uint64]*member, len(ms.Members))
	for _, m := range ms.Members {
		if m.ID == p.o.ID {
			p.metrics.known.With(hex(m.ID), hex(m.ID)).Set(1) // etcd counts the member itself too
		}
		if m.ID == p.o.ID || p.mu.removed[m.ID] {
			continue
		}
		to := old[m.ID]
		if to == nil {
			to = newMember(p, m.ID)
			p.mu.added = append(p.mu.added, to.run)
			p.notifyRun()
		}
		to.update(m.URLs, 0)
		now[m.ID] = to
	}
	for id, m := range old {
		switch {
		case now[id] != nil:
		case m.provisionalSince() > ms.Index && !p.mu.removed[id]:
			now[id] = m // keep a provisional member that knows a newer membership than ms
		default:
			m.stop()
		}
	}
	p.members.Store(&now)
	p.mu.Unlock()
	p.acceptor.closeFormer(p)
}

// start asks Run to run f.
func (p *Peers) start(f func(context.Context)) {
	p.mu.Lock()
	p.mu.added = append(p.mu.added, f)
	p.mu.Unlock()
	p.notifyRun()
}

func (p *Peers) notifyRun() {
	select {
	case p.changed <- struct{}{}:
	default: // already notified
	}
}

// admit returns why a caller may not connect, or nil.
//
// While a member was away, all members that it knows may have been replaced. It can
// learn that only from callers that it does not know. So an unknown caller is accepted
// provisionally if it knows a later membership than this member, and this member
// follows no leader that it knows. A provisional member may send raft messages and
// snapshots; its calls are refused until this member has caught up and finds it in its
// own membership.
func (p *Peers) admit(h *hello) *Refused {
	p.mu.Lock()
	defer p.mu.Unlock()
	members := *p.members.Load()
	switch known := members[h.from]; {
	case p.mu.removed[h.from]:
		return &Refused{Reason: Removed}
	case known != nil:
		if known.provisionalSince() > 0 {
			known.update(h.addresses, h.membership)
		}
		return nil
	case h.from == p.o.ID || h.membership <= p.mu.membership.Index || len(members) >= provisionalMax+len(p.mu.membership.Members):
		return &Refused{Reason: UnknownMember, Text: hex(h.from)}
	}
	if leader := p.o.Leader(); leader == p.o.ID || (members[leader] != nil && members[leader].provisionalSince() == 0) {
		return &Refused{Reason: UnknownMember, Text: hex(h.from)}
	}
	m := newMember(p, h.from)
	p.mu.added = append(p.mu.added, m.run)
	p.notifyRun()
	m.update(h.addresses, h.membership)
	next := maps.Clone(members)
	next[h.from] = m
	p.members.Store(&next)
	p.o.Logger.Info("accepted a member that is not known here yet", "remote-peer-id", hex(h.from), "membership-index", h.membership)
	return nil
}

// provisionalMax limits the members that are accepted provisionally.
const provisionalMax = 16

// hello returns the hello of a connection to a member.
func (p *Peers) hello(channel Channel, to uint64) hello {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := hello{
		min: versionMin, max: versionMax, channel: channel,
		cluster: p.o.Cluster, from: p.o.ID, to: to, incarnation: p.o.Incarnation,
		membership: p.mu.membership.Index, server: p.o.Version, callsBack: !p.o.NoCallbacks,
		hasLeader: p.o.Leader() != 0, token: p.o.Token, lineage: p.o.Lineage(), acceptsFiles: p.acceptsFiles,
	}
	for _, m := range p.mu.membership.Members {
		if m.ID == p.o.ID {
			h.addresses = m.URLs
		}
	}
	return h
}

// Send queues messages to their members. It implements replica.Transport.
func (p *Peers) Send(messages []*pb.Message) {
	members := *p.members.Load()
	for _, m := range messages {
		to := members[m.GetTo()]
		snapshot := m.GetType() == pb.MsgSnap
		switch {
		case to == nil:
			p.o.Unreachable(m.GetTo())
			if snapshot {
				p.o.SnapshotSent(m.GetTo(), false)
			}
		case snapshot:
			to.snapshots.enqueue(m)
		default:
			to.send(m)
		}
	}
}

// channelOf returns the channel of a type of message. Acknowledgements are
// urgent: they are small, the leader waits for them, and forwarded proposals
// would delay them.
func channelOf(t pb.MessageType) Channel {
	switch t {
	case pb.MsgApp, pb.MsgProp:
		return Log
	}
	return Urgent
}

// validFromMember reports whether a message may come from another member as a
// message: some types are local to a member, and snapshots have their own
// frames.
func validFromMember(m *pb.Message) bool {
	return !raft.IsLocalMsg(m.GetType()) && m.GetType() != pb.MsgSnap
}

// Connected reports whether a member can be reached. For this member it is
// always true.
func (p *Peers) Connected(id uint64) bool {
	if id == p.o.ID {
		return true
	}
	m := (*p.members.Load())[id]
	return m != nil && !m.status().Active.IsZero()
}

// Status returns the status of all other members, ordered by ID.
func (p *Peers) Status() []Status {
	var all []Status
	for _, m := range *p.members.Load() {
		all = append(all, m.status())
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// hex formats an ID as etcd does.
func hex(id uint64) string { return strconv.FormatUint(id, 16) }

func failure(step string, err error) error { return fmt.Errorf("peer: %s: %w", step, err) }
