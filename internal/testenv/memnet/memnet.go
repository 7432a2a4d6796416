// Package memnet is a TCP network in memory, for tests on the virtual time of testing/synctest.
//
// A Network has hosts, which faults strike, and a Host runs processes, which own the connections. As with TCP, a
// connection delivers its bytes in order or not at all: a fault delays them until it ends, or until the connection
// times out. Writes never block, because virtual time would stop while another goroutine waits for the writer's mutex.
package memnet

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// backlogMax is the number of connections that may wait for Accept.
const backlogMax = 128

// Network is safe for concurrent use, as are its hosts, processes and connections.
type Network struct {
	latency time.Duration

	mu        sync.Mutex // protects all mutable fields in this package
	changed   sync.Cond  // wakes Dial and Accept
	random    *rand.Rand
	outlier   time.Duration
	hosts     map[netip.Addr]*Host
	listeners map[netip.AddrPort]*listener
	conns     map[*conn]bool // the open ends
	separated map[[2]*Host]int
}

// New returns a network in which each write takes between one and two times the latency to arrive.
func New(seed uint64, latency time.Duration) *Network {
	n := &Network{
		latency: latency, random: rand.New(rand.NewPCG(seed, 0)), hosts: map[netip.Addr]*Host{},
		listeners: map[netip.AddrPort]*listener{}, conns: map[*conn]bool{}, separated: map[[2]*Host]int{},
	}
	n.changed.L = &n.mu
	return n
}

// outlierOdds is the number of writes for each that SetOutliers delays.
const outlierOdds = 16

// SetOutliers delays some writes by up to d more. Otherwise an exchange of several messages never overtakes a single one.
func (n *Network) SetOutliers(d time.Duration) { n.update(func() { n.outlier = d }) }

// update makes a change, and wakes all calls that it may concern.
func (n *Network) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	for c := range n.conns {
		c.noteRoute()
		c.readable.Broadcast()
	}
	n.changed.Broadcast()
}

// inject starts a fault, and returns the function that ends it. Faults may overlap, so count receives 1 and -1.
func (n *Network) inject(count func(delta int)) (end func()) {
	n.update(func() { count(1) })
	return func() { n.update(func() { count(-1) }) }
}

// routes reports whether packets pass between two hosts.
func (n *Network) routes(a, b *Host) bool {
	return a == b || a.cut+b.cut+n.separated[[2]*Host{a, b}]+n.separated[[2]*Host{b, a}] == 0
}

// Host is a machine with one address.
type Host struct {
	n           *Network
	addr        netip.Addr
	cut, frozen int
	resets      int // the percentage of writes that reset their connection
	lastPort    uint16
	sent        int
	distance    time.Duration
	cost        time.Duration // see Charge
	busyUntil   time.Time     // when it has processed all requests that were sent to it
	redirects   map[netip.AddrPort]netip.AddrPort
}

// Host adds a host.
func (n *Network) Host(addr netip.Addr) *Host {
	h := &Host{n: n, addr: addr}
	n.update(func() { n.hosts[addr] = h })
	return h
}

// SetDistance adds a delay to each packet from or to the host.
func (h *Host) SetDistance(d time.Duration) { h.n.update(func() { h.distance = d }) }

// Redirect sends the host's new connections to other addresses, as a changed DNS record does. It replaces earlier rules.
func (h *Host) Redirect(rules map[netip.AddrPort]netip.AddrPort) {
	h.n.update(func() { h.redirects = rules })
}

// CutOff drops all packets from and to the host.
func (h *Host) CutOff() (end func()) { return h.n.inject(func(delta int) { h.cut += delta }) }

// Separate drops the packets between two hosts.
func (h *Host) Separate(other *Host) (end func()) {
	return h.n.inject(func(delta int) { h.n.separated[[2]*Host{h, other}] += delta })
}

// Freeze suspends the network I/O of the host's processes, as SIGSTOP does. Others can still connect and send, and the
// processes receive all of that afterwards.
func (h *Host) Freeze() (end func()) { return h.n.inject(func(delta int) { h.frozen += delta }) }

// Slow adds a further delay to each packet from or to the host.
func (h *Host) Slow(by time.Duration) (end func()) {
	return h.n.inject(func(delta int) { h.distance += time.Duration(delta) * by })
}

// Charge makes each write to a connection that the host has accepted take some of its time. The host processes one after the
// other, so its delay grows for as long as they arrive faster than that.
func (h *Host) Charge(cost time.Duration) (end func()) {
	return h.n.inject(func(delta int) { h.cost += time.Duration(delta) * cost })
}

// enqueue returns how long a request that is sent now waits and is processed.
func (h *Host) enqueue() time.Duration {
	delay := max(time.Until(h.busyUntil), 0) + h.cost
	h.busyUntil = time.Now().Add(delay)
	return delay
}

// Reset makes a percentage of the writes from or to the host reset their connection. Its unread bytes are lost.
func (h *Host) Reset(percent int) (end func()) {
	return h.n.inject(func(delta int) { h.resets += delta * percent })
}

// Hang drops all further packets of the host's connections, as a firewall does that has lost its state. New connections
// work.
func (h *Host) Hang() {
	h.n.update(func() {
		for c := range h.n.conns {
			c.hung = c.hung || c.owner.host == h || c.peer.owner.host == h
		}
	})
}

// TimeOutLost ends the connections whose packets are dropped, as the kernel would within a quarter of an hour.
func (n *Network) TimeOutLost() {
	n.update(func() {
		for c := range n.conns {
			if !c.lost.IsZero() {
				c.close(syscall.ETIMEDOUT)
			}
		}
	})
}

// Sent returns how often the host has acted as a client: the number of its dials, and of its writes to the connections
// that it has dialed.
func (h *Host) Sent() int {
	h.n.mu.Lock()
	defer h.n.mu.Unlock()
	return h.sent
}

// Process owns listeners and connections.
type Process struct {
	host   *Host
	killed bool
}

// Connections returns the destination of each open connection that the process has dialed, and the number of its
// connections, dialed or accepted, that the other end has closed.
func (p *Process) Connections() (dialed []netip.AddrPort, abandoned int) {
	n := p.host.n
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.owner != p {
			continue
		}
		if c.dialed {
			dialed = append(dialed, c.peer.addr)
		}
		if c.peer.err != nil && c.peer.owner.host.frozen == 0 { // the timers of a frozen host still run, but it sends nothing
			abandoned++
		}
	}
	return dialed, abandoned
}

// Start adds a process.
func (h *Host) Start() *Process { return &Process{host: h} }

// Kill closes the listeners and connections of the process, and fails its later calls.
func (p *Process) Kill() {
	n := p.host.n
	n.update(func() {
		p.killed = true
		for _, l := range n.listeners {
			if l.owner == p {
				l.close()
			}
		}
		for c := range n.conns {
			if c.owner == p {
				c.close(net.ErrClosed)
			}
		}
	})
}

// Dial connects to IP:PORT. It waits while no packets reach that address, for as long as Linux does.
func (p *Process) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	c, err := p.connect(ctx, to)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	return c, nil
}

func (p *Process) connect(ctx context.Context, to netip.AddrPort) (*conn, error) {
	from, n := p.host, p.host.n
	timedOut := os.NewSyscallError("connect", syscall.ETIMEDOUT)
	ctx, cancel := context.WithTimeoutCause(ctx, connectTimeout, timedOut)
	defer cancel()
	time.Sleep(2 * n.latency)
	defer context.AfterFunc(ctx, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.changed.Broadcast()
	})()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !p.killed {
		from.sent++
	}
	if other, ok := from.redirects[to]; ok {
		to = other
	}
	for ; ctx.Err() == nil; n.changed.Wait() {
		switch host, l := n.hosts[to.Addr()], n.listeners[to]; {
		case p.killed:
			return nil, net.ErrClosed
		case host == nil || from.frozen > 0 || !n.routes(from, host):
		case l == nil:
			return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
		case len(l.backlog) < backlogMax:
			from.lastPort++
			near, far := newConn(p, netip.AddrPortFrom(from.addr, 1<<15|from.lastPort)), newConn(l.owner, to)
			near.peer, far.peer, near.dialed = far, near, true
			l.backlog = append(l.backlog, far)
			n.changed.Broadcast()
			return near, nil
		}
	}
	if context.Cause(ctx) == timedOut {
		return nil, timedOut
	}
	return nil, ctx.Err()
}

// Listen listens on IP:PORT.
func (p *Process) Listen(_ context.Context, network, address string) (net.Listener, error) {
	n := p.host.n
	n.mu.Lock()
	defer n.mu.Unlock()
	addr, err := netip.ParseAddrPort(address)
	switch {
	case err != nil:
	case p.killed:
		err = net.ErrClosed
	case addr.Addr() != p.host.addr:
		err = syscall.EADDRNOTAVAIL
	case n.listeners[addr] != nil:
		err = syscall.EADDRINUSE
	default:
		n.listeners[addr] = &listener{owner: p, addr: addr}
		return n.listeners[addr], nil
	}
	return nil, &net.OpError{Op: "listen", Net: network, Err: err}
}

type listener struct {
	owner   *Process
	addr    netip.AddrPort
	backlog []*conn
	closed  bool
}

func (l *listener) Accept() (net.Conn, error) {
	n := l.owner.host.n
	n.mu.Lock()
	defer n.mu.Unlock()
	for ; !l.closed; n.changed.Wait() {
		if len(l.backlog) > 0 && l.owner.host.frozen == 0 {
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			n.changed.Broadcast()
			return c, nil
		}
	}
	return nil, net.ErrClosed
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Close() error {
	l.owner.host.n.update(l.close)
	return nil
}

func (l *listener) close() {
	if l.closed {
		return
	}
	l.closed = true
	delete(l.owner.host.n.listeners, l.addr)
	for _, c := range l.backlog {
		c.close(net.ErrClosed)
	}
}
