package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"
)

// A firewall, a NAT or an outdated address may prevent this member from dialing another
// one that can dial it. Then it asks for callbacks: over the urgent connection that the
// other member has opened, it requests a connection for each channel that it needs, and
// uses that as if it had dialed it.
//
// A request has a number from the same sequence as the connections that this member dials.
// So the other member knows which of two connections of a channel is the newer one,
// whichever side opened it.
//
// A slow dial can succeed while a callback is on its way. This member then keeps the callback, and
// may abandon the dial after its hello has left. The other member must choose the callback too, so
// a request has a higher number than all dials that it competes with: their numbers are assigned
// before the first of them begins.

const (
	// callbackDelay is how long dialing may take before a callback is requested as well.
	callbackDelay = 250 * time.Millisecond

	// callbacksMax is how many callbacks a member may request at a time.
	callbacksMax = 16

	// checkInterval is the time between two attempts to dial a member that cannot be dialed,
	// but is connected by callbacks.
	checkInterval = 10 * time.Second
)

// callback is a connection that the other member was asked to open.
type callback struct {
	attempt uint64
	opened  chan attempted // capacity 1: receives one value after takeCallback
}

// attempted is the result of an attempt to connect.
type attempted struct {
	conn *connection
	err  error
}

var errNoCallback = errors.New("peer: the member has not called back")

// connect opens a connection to the member. It dials the member's addresses, and has the
// member call back if that fails or takes long.
func (m *member) connect(ctx context.Context, channel Channel) (*connection, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialing, calling, failed := make(chan attempted, 1), make(chan attempted, 1), make(chan struct{})
	targets := m.p.targets(m.addresses()) // before awaitCallback takes its number
	go func() {
		conn, err := m.dialMember(ctx, targets, channel)
		dialing <- attempted{conn, err}
	}()
	go func() {
		conn, err := m.awaitCallback(ctx, channel, failed)
		calling <- attempted{conn, err}
	}()

	var dialed, called attempted
	select {
	case dialed = <-dialing:
		arrived := false
		if dialed.err != nil && !refusedByMember(dialed.err) {
			close(failed)
			called, arrived = m.whileCalled(calling)
		}
		if !arrived {
			cancel()
			called = <-calling
		}
	case called = <-calling:
		if called.conn != nil {
			cancel()
		}
		dialed = <-dialing
	}
	// If both have succeeded, the member reads only from the newer one.
	conn, older, err := dialed.conn, called.conn, dialed.err
	if older != nil && (conn == nil || conn.attempt < older.attempt) {
		conn, older, err = older, conn, nil
		m.checkDialing()
	}
	if older != nil {
		older.raw.Close()
	}
	m.recordResponse(conn, err)
	return conn, err
}

// recordResponse records the member's response to a connection attempt, or its reason for ending a connection.
func (m *member) recordResponse(conn *connection, err error) {
	r, _ := refused(err)
	m.mu.Lock()
	m.mu.rejection = nil
	switch {
	case r == WrongHistory, r == Outdated, r == Duplicate, errors.As(err, new(outdatedCluster)):
		errors.As(err, &m.mu.rejection)
	case conn != nil:
		m.mu.version, m.mu.reportsRemoval = conn.server, false
	case r == Removed:
		m.mu.reportsRemoval, m.mu.successor = true, 0
		if s := (*SuccessorError)(nil); errors.As(err, &s) {
			m.mu.successor = s.ID
		}
	}
	m.mu.Unlock()
	if r == Removed {
		m.p.o.RemovalReported()
	}
}

// refusedByMember reports whether err is a refusal by the dialed member itself, in which case a
// callback would not help.
func refusedByMember(err error) bool {
	r, ok := refused(err)
	return ok && r != WrongMember && r != WrongCluster && r != Unverified
}

// whileCalled waits for the result of a callback, but only while the other member has an urgent connection to this
// member. Otherwise it returns false at once, so that the end of that member's process is noticed promptly.
func (m *member) whileCalled(calling <-chan attempted) (called attempted, arrived bool) {
	for {
		m.mu.Lock()
		caller := m.mu.caller
		m.mu.Unlock()
		if caller == nil || !caller.callsBack {
			return attempted{}, false
		}
		select {
		case called = <-calling:
			return called, true
		case <-caller.ended:
		}
	}
}

// awaitCallback requests a connection when dialing has failed or takes long, and waits for
// it. If the other member has no connection to this one, it is asked once it has one.
func (m *member) awaitCallback(ctx context.Context, channel Channel, failed <-chan struct{}) (*connection, error) {
	select {
	case <-time.After(callbackDelay):
	case <-failed:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c := &callback{attempt: m.p.attempts.Add(1), opened: make(chan attempted, 1)}
	m.mu.Lock()
	m.mu.callbacks[channel] = c
	caller := m.mu.caller
	m.mu.Unlock()
	if caller != nil {
		caller.requestCallback(channel, c.attempt)
	}
	late := time.NewTimer(m.p.o.DialTimeout)
	defer late.Stop()
	select {
	case r := <-c.opened:
		return r.conn, r.err
	case <-late.C:
	case <-ctx.Done():
	}
	if m.takeCallback(channel, c.attempt) != nil {
		return nil, errNoCallback
	}
	r := <-c.opened // acceptCallback has taken the callback and is about to send the result
	return r.conn, r.err
}

// takeCallback removes and returns the pending callback with this attempt number, or nil. A caller other than
// awaitCallback must then send the result on callback.opened.
func (m *member) takeCallback(channel Channel, attempt uint64) *callback {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.mu.callbacks[channel]
	if c == nil || c.attempt != attempt {
		return nil
	}
	delete(m.mu.callbacks, channel)
	return c
}

// acceptCallback answers the hello of a connection that this member has requested, and passes
// it to the sender that waits for it.
func (p *Peers) acceptCallback(raw net.Conn, h *hello) error {
	if refusal := p.check(raw, h); refusal != nil {
		defer raw.Close()
		return p.writeResponse(raw, h, refusal)
	}
	var awaited *callback
	if m := (*p.members.Load())[h.from]; m != nil {
		awaited = m.takeCallback(h.channel, h.callback)
	}
	if awaited == nil {
		defer raw.Close()
		p.writeResponse(raw, h, &Refused{Reason: Superseded}) // dialing has succeeded in the meantime
		return nil
	}
	if err := p.writeResponse(raw, h, nil); err != nil {
		raw.Close()
		awaited.opened <- attempted{err: err}
		return err
	}
	p.o.Requested(raw)
	awaited.opened <- attempted{conn: p.newConnection(raw, h.channel, h, nil)}
	return nil
}

// endFormerRuns closes the connections to earlier incarnations of the member. They can still appear open if the member
// has restarted at another address.
func (m *member) endFormerRuns(incarnation uint64) {
	for _, s := range m.senders {
		s.mu.Lock()
		if s.mu.conn != nil && s.mu.conn.incarnation < incarnation {
			s.mu.conn.raw.Close()
		}
		s.mu.Unlock()
	}
}

// requestCallback asks the other member for a connection. Callers may ignore the
// error, because the connection's reader fails too.
func (c *connection) requestCallback(channel Channel, attempt uint64) error {
	if !c.callsBack {
		return nil
	}
	return c.writeFrame(frameCallback, binary.BigEndian.AppendUint64([]byte{uint8(channel)}, attempt))
}

// calledBy records the urgent connection that the other member has opened, and requests the
// awaited callbacks over it. It returns a function that records its end.
func (m *member) calledBy(conn *connection) (ended func()) {
	conn.ended = make(chan struct{})
	m.mu.Lock()
	m.mu.caller, m.mu.callerSince = conn, time.Now()
	awaited := map[Channel]uint64{}
	for channel, c := range m.mu.callbacks {
		awaited[channel] = c.attempt
	}
	m.mu.Unlock()
	for channel, attempt := range awaited {
		conn.requestCallback(channel, attempt)
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.mu.caller == conn {
			m.mu.caller, m.mu.callerSince = nil, time.Time{}
		}
		close(conn.ended)
	}
}

// handleCallback opens the connection that the other member has requested, and receives from
// it, as if the other member had opened it.
func (m *member) handleCallback(payload []byte) error {
	if len(payload) != 9 {
		return fmt.Errorf("peer: request for a callback of %d bytes: %w", len(payload), errFrame)
	}
	channel, attempt := Channel(payload[0]), binary.BigEndian.Uint64(payload[1:])
	if channel < Urgent || channel > Snapshot {
		return fmt.Errorf("peer: request for a callback on channel %d: %w", channel, errFrame)
	}
	if m.p.o.NoCallbacks {
		return nil
	}
	if m.callingBack.Add(1) > callbacksMax {
		m.callingBack.Add(-1)
		return nil
	}
	m.p.start(func(ctx context.Context) {
		own := m.p.hello(channel, m.id)
		own.callback = attempt
		raw, response, _, err := m.p.dialFirst(ctx, m.p.targets(m.addresses()), own)
		m.callingBack.Add(-1)
		if err != nil {
			if r, ok := refused(err); !ok || r != Superseded {
				m.p.logOnce(hex(m.id), "cannot open a connection that a peer has asked for", err)
			}
			return
		}
		defer raw.Close()
		stop := context.AfterFunc(ctx, func() { raw.Close() })
		defer stop()

		// The response identifies the other member's run. The channel and attempt come from its request.
		response.channel, response.attempt = channel, attempt
		in, refusal := m.p.acceptor.occupy(response, raw, 2*m.p.o.DialTimeout, true) // confirmed by dialing
		if refusal != nil {
			return
		}
		defer in.release()
		if refusal := m.p.admit(response); refusal != nil { // it may have been removed meanwhile
			in.dismissed.Store(refusal)
		}
		m.p.receive(ctx, m.p.newConnection(raw, channel, response, &in.dismissed), in)
	})
	return nil
}

// checkDialing asks for an attempt to dial the member, although it is connected.
func (m *member) checkDialing() {
	select {
	case m.check <- struct{}{}:
	default: // already asked for
	}
}

// watchDialing finds out whether a member that is connected by callbacks can be dialed, until
// ctx ends.
func (m *member) watchDialing(ctx context.Context) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	warned := false
	for {
		select {
		case <-m.check:
		case <-ticker.C:
			if s := m.status(); s.DialError == nil || s.Active.IsZero() {
				continue
			}
		case <-ctx.Done():
			return
		}
		_, err := m.p.Probe(ctx, m.id, m.addresses())
		fails := m.recordDial(ctx, err)
		if fails && !warned {
			m.p.o.Logger.Warn("cannot dial a peer, which is connected because it dials this member: DNS may still have its previous address; if this persists, check its address and the firewalls", "peer-id", hex(m.id), "error", err)
		}
		if warned && !fails && ctx.Err() == nil {
			m.p.o.Logger.Info("a peer can be dialed again", "peer-id", hex(m.id))
		}
		warned = fails
	}
}

// Probe returns the first address at which a member answers, which may be this one. The error is a *Refused if
// that member says that this one was removed.
func (p *Peers) Probe(ctx context.Context, id uint64, addresses []string) (string, error) {
	raw, _, address, err := p.dialFirst(ctx, p.targets(addresses), p.hello(None, id))
	if err == nil {
		raw.Close()
	}
	return address, err
}

// recordDial records whether the member can be dialed, and returns true if not.
func (m *member) recordDial(ctx context.Context, err error) (fails bool) {
	if ctx.Err() != nil {
		return false // a canceled attempt says nothing about the member
	}
	if refusedByMember(err) {
		err = nil // a refusal proves that the member is reachable
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err == nil:
		m.mu.dialError, m.mu.dialFailing = nil, time.Time{}
	case m.mu.dialError == nil:
		m.mu.dialFailing = time.Now()
		fallthrough
	default:
		m.mu.dialError = err
	}
	return err != nil
}
