package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// member holds what this process knows about another member, and the senders of
// everything that goes there.
type member struct {
	// Immutable.
	p           *Peers
	id          uint64
	senders     [3]*sender // by channel: Urgent, Log, Calls
	snapshots   *snapshotSender
	stopped     chan struct{} // closed by stop
	check       chan struct{} // capacity 1: find out whether the member can be dialed
	callingBack atomic.Int32  // connections that are being opened for the member

	mu struct {
		sync.Mutex
		urls           []string
		lastGood       string // the address of the last connection
		provisional    uint64 // for a provisional member (see admit), the membership index in its hello; otherwise 0
		stopped        bool
		active         time.Time
		lastResponse   time.Time // when it last responded to a ping
		roundTrip      time.Duration
		roundTrips     RoundTrips
		lost           uint64
		clockAhead     time.Duration
		version        string
		err            error
		logged         string   // the last connection error that was logged
		rejection      *Refused // rejection of the latest attempt to connect: see Rejections
		reportsRemoval bool
		successor      uint64 // see Status.Successor

		dialError   error     // error of the latest attempt to dial it; nil if it succeeded
		dialFailing time.Time // when dialing began to fail
		caller      *connection
		callerSince time.Time             // when the member opened caller, its urgent connection to this one
		callbacks   map[Channel]*callback // callbacks that were requested and have not arrived
	}
}

func newMember(p *Peers, id uint64) *member {
	m := &member{p: p, id: id, stopped: make(chan struct{}), check: make(chan struct{}, 1)}
	m.mu.callbacks = map[Channel]*callback{}
	for i, channel := range []Channel{Urgent, Log, Calls} {
		m.senders[i] = newSender(m, channel)
	}
	m.snapshots = &snapshotSender{to: m, wake: make(chan struct{}, 1)}
	p.metrics.known.With(hex(p.o.ID), hex(id)).Set(1)
	p.metrics.active.With(hex(p.o.ID), hex(id)).Set(0)
	return m
}

// run runs the member's senders until ctx ends or stop is called.
func (m *member) run(ctx context.Context) {
	select {
	case <-m.stopped: // it was removed before Run began
		return
	default:
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	for _, s := range m.senders {
		running.Go(func() { s.run(ctx) })
	}
	running.Go(func() { m.snapshots.run(ctx) })
	running.Go(func() { m.watchDialing(ctx) })
	select {
	case <-m.stopped:
		cancel()
	case <-ctx.Done():
	}
	running.Wait()
}

// update sets the member's addresses. provisional is 0 if the member is in the local membership, and otherwise the
// membership index from its hello (see admit).
func (m *member) update(urls []string, provisional uint64) {
	m.mu.Lock()
	changed, failing := !slices.Equal(m.mu.urls, urls), m.mu.dialError != nil
	m.mu.urls, m.mu.provisional = slices.Clone(urls), provisional
	m.mu.Unlock()
	if changed {
		m.retryNow()
	}
	if changed && failing {
		m.checkDialing()
	}
}

func (m *member) provisionalSince() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.provisional
}

// stop ends all connections to the member.
func (m *member) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.mu.stopped {
		m.mu.stopped = true
		close(m.stopped)
		own, other := hex(m.p.o.ID), hex(m.id)
		m.p.metrics.known.Drop(own, other)
		m.p.metrics.active.Drop(own, other)
	}
}

// showActive sets the gauge unless stop has dropped it. The caller holds mu.
func (m *member) showActive(n int64) {
	if !m.mu.stopped {
		m.p.metrics.active.With(hex(m.p.o.ID), hex(m.id)).Set(n)
	}
}

// retryNow makes senders that wait for their backoff connect at once.
func (m *member) retryNow() {
	for _, s := range m.senders {
		select {
		case s.retry <- struct{}{}:
		default: // already requested
		}
	}
}

func (m *member) status() Status {
	status := Status{ID: m.id}
	for _, s := range m.senders {
		s.mu.Lock()
		status.QueuedBytes += s.mu.bytes
		s.mu.Unlock()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	status.URLs, status.Active = slices.Clone(m.mu.urls), m.mu.active
	status.LastAnswer, status.RoundTrip, status.ClockAhead = m.mu.lastResponse, m.mu.roundTrip, m.mu.clockAhead
	status.RoundTrips, status.LostMessages = m.mu.roundTrips, m.mu.lost
	status.Version, status.Err = m.mu.version, m.mu.err
	status.ReportsRemoval, status.Successor = m.mu.reportsRemoval, m.mu.successor
	status.DialError, status.DialFailing, status.Calls = m.mu.dialError, m.mu.dialFailing, m.mu.callerSince
	return status
}

// send queues a message on its channel.
func (m *member) send(message *pb.Message) {
	s := m.senders[channelOf(message.GetType())-Urgent]
	if !s.enqueue(item{message: message, size: sizeOf(message)}) {
		m.lost(1)
	}
}

// lost counts messages that will not arrive, and reports the member as
// unreachable to raft.
func (m *member) lost(n int) {
	m.p.metrics.sentFailures.With(hex(m.id)).Add(uint64(n))
	m.mu.Lock()
	m.mu.lost += uint64(n)
	m.mu.Unlock()
	m.p.o.Unreachable(m.id)
}

// sizeOf estimates the memory of a message.
func sizeOf(m *pb.Message) int {
	n := 64 + len(m.Context)
	for _, e := range m.Entries {
		n += 32 + len(e.Data)
	}
	return n
}

// addresses returns the member's addresses, the last one that worked first.
func (m *member) addresses() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := slices.Clone(m.mu.urls)
	if i := slices.Index(all, m.mu.lastGood); i > 0 {
		all = slices.Insert(slices.Delete(all, i, i+1), 0, m.mu.lastGood)
	}
	return all
}

var errNoAddress = errors.New("peer: no address is known")

// A target is an address to dial, and the attempt number for its hello.
type target struct {
	address string
	attempt uint64
}

// targets assigns increasing attempt numbers to addresses.
func (p *Peers) targets(addresses []string) []target {
	all := make([]target, len(addresses))
	for i, address := range addresses {
		all[i] = target{address, p.attempts.Add(1)}
	}
	return all
}

// dialMember dials the member.
func (m *member) dialMember(ctx context.Context, targets []target, channel Channel) (*connection, error) {
	raw, response, address, err := m.p.dialFirst(ctx, targets, m.p.hello(channel, m.id))
	m.recordDial(ctx, err)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.mu.lastGood = address
	m.mu.Unlock()
	return m.p.newConnection(raw, channel, response, nil), nil
}

// dialFirst dials targets in turn until one accepts the connection.
func (p *Peers) dialFirst(ctx context.Context, targets []target, own hello) (raw net.Conn, response *hello, address string, err error) {
	err = errNoAddress
	for i, to := range targets {
		own.attempt = to.attempt
		raw, response, dialErr := p.dial(ctx, to.address, own)
		if dialErr == nil {
			return raw, response, to.address, nil
		}
		dialErr = failure(to.address, dialErr)
		if i == 0 {
			err = dialErr
		} else {
			err = errors.Join(err, dialErr)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, nil, "", err
}

// dial opens a connection, sends own, and returns the response.
func (p *Peers) dial(ctx context.Context, address string, own hello) (_ net.Conn, _ *hello, err error) {
	ctx, cancel := context.WithTimeout(ctx, p.o.DialTimeout)
	defer cancel()
	raw, err := p.o.Dial(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			raw.Close()
		}
	}()
	late := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	defer late()

	// Read even if the write fails. With TLS 1.3, the other member rejects a certificate after the handshake has
	// completed here: it sends an alert and closes the connection, and only a read returns that alert.
	_, writeErr := raw.Write(own.append(nil))
	response, readErr := readHello(raw)
	if err := cmp.Or(readErr, writeErr); err != nil {
		return nil, nil, err
	}
	switch {
	case response.cluster != p.o.Cluster:
		return nil, nil, &Refused{WrongCluster, fmt.Sprintf("this address belongs to %s", hex(response.cluster))}
	case response.from != own.to && response.refusal == Removed && p.verify(raw, response.from) == nil:
		return nil, nil, &SuccessorError{response.from, &Refused{Removed, response.text}}
	case response.from != own.to && response.from == p.o.ID:
		return nil, nil, errOwnAddress
	case response.from != own.to:
		return nil, nil, &Refused{WrongMember, fmt.Sprintf("this address belongs to %s", hex(response.from))}
	}
	if refusal := p.verify(raw, own.to); refusal != nil {
		return nil, nil, refusal
	}
	switch {
	case response.refusal != 0:
		return nil, nil, &Refused{response.refusal, response.text}
	case response.to != p.o.ID || response.attempt != own.attempt:
		return nil, nil, &Refused{Malformed, "the response belongs to another hello"}
	case !compatible(response):
		return nil, nil, &Refused{IncompatibleVersion, fmt.Sprintf("the other member supports %d to %d", response.min, response.max)}
	}
	if refusal := p.checkResponder(response); refusal != nil {
		return nil, nil, refusal
	}
	if !late() {
		return nil, nil, context.Cause(ctx)
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, nil, err
	}
	return raw, response, nil
}

func compatible(h *hello) bool {
	return h.min <= h.max && h.min <= versionMax && h.max >= versionMin
}

func dialPlain(ctx context.Context, address string) (net.Conn, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	if u.Scheme != "http" {
		return nil, fmt.Errorf("%s: the scheme must be http", address)
	}
	return resolve.Dial(ctx, "tcp", u.Host)
}
