package listen

import (
	"container/list"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Limit bounds the open connections of several listeners together, so that the process can always open files for its
// data. At the limit, a new connection replaces the oldest connection without a request. Failing that, it replaces an
// idle connection of the busiest address (displace.go), or is refused.
type Limit struct {
	// Immutable after the first Listen.
	Max     int
	metrics limitMetrics

	mu     sync.Mutex
	open   int
	hosts  *hostSlots // see byHost; a pointer, so that Limit is comparable
	unused list.List  // the *slot of each connection without a request so far, oldest first
}

// hostSlots has a list of *slot for each address.
type hostSlots map[netip.Addr]*list.List

// byHost returns the open TCP connections. l.mu is held.
func (l *Limit) byHost() hostSlots {
	if l.hosts == nil {
		l.hosts = &hostSlots{}
	}
	return *l.hosts
}

// NewLimit returns a limit whose Max is most.
func NewLimit(most int, m *metric.Registry) *Limit {
	return &Limit{Max: most, metrics: newLimitMetrics(m)}
}

// Open returns the number of open connections.
func (l *Limit) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open
}

// Busiest returns the remote address with the most open connections, and their number.
func (l *Limit) Busiest() (host netip.Addr, connections int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	host, held := l.busiest()
	if held == nil {
		return host, 0
	}
	return host, held.Len()
}

func (l *Limit) busiest() (host netip.Addr, held *list.List) {
	for h, slots := range l.byHost() {
		if held == nil || slots.Len() > held.Len() {
			host, held = h, slots
		}
	}
	return host, held
}

// slot is one connection of a Limit, whose mu guards it.
type slot struct {
	limit  *Limit
	conn   net.Conn
	host   netip.Addr    // invalid: not TCP
	unused *list.Element // nil: the client has made a request
	group  *metric.Gauge // the gauge that counts this connection
	left   bool

	ofHost    *list.Element
	client    bool         // accepted by a listener with a Reserve, and so not a peer; may be closed when idle
	active    atomic.Int64 // when the connection last received data, in nanoseconds since the variable epoch
	displaced net.Addr     // address of the idle connection that this one replaced, or nil
}

var errFull = errors.New("listen: too many open connections: raise --max-connections, or the limit of open files")

// add adds c, which also counts in group, and leaves reserve connections to other listeners.
func (l *Limit) add(c net.Conn, reserve int, group *metric.Gauge) (*slot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var displaced net.Addr
	var host netip.Addr
	remote, tcp := c.RemoteAddr().(*net.TCPAddr)
	if tcp {
		host = remote.AddrPort().Addr().Unmap()
	}
	for l.open >= l.Max-reserve {
		l.metrics.refused.Inc()
		var p *slot
		if oldest := l.unused.Front(); oldest != nil {
			p = oldest.Value.(*slot)
		} else if p = l.silent(host); p != nil {
			displaced = p.conn.RemoteAddr()
		} else {
			return nil, l.full()
		}
		p.release()
		p.conn.Close()
	}
	p := &slot{limit: l, conn: c, group: group, client: reserve > 0, displaced: displaced}
	p.touch()
	if tcp {
		p.host = host
		if l.byHost()[p.host] == nil {
			l.byHost()[p.host] = list.New()
		}
		p.ofHost = l.byHost()[p.host].PushBack(p)
	}
	group.Add(1)
	p.unused = l.unused.PushBack(p)
	l.open++
	l.metrics.connections.Set(int64(l.open))
	return p, nil
}

func (p *slot) release() {
	if p.left {
		return
	}
	p.left = true
	p.keep()
	p.group.Add(-1)
	p.limit.open--
	if p.host.IsValid() {
		held := p.limit.byHost()[p.host]
		held.Remove(p.ofHost)
		if held.Len() == 0 {
			delete(p.limit.byHost(), p.host)
		}
	}
	p.limit.metrics.connections.Set(int64(p.limit.open))
}

func (p *slot) keep() {
	if p.unused != nil {
		p.limit.unused.Remove(p.unused)
		p.unused = nil
	}
}

// Keep records that the client of an accepted connection has made a request. At the limit, the connection is then
// closed only if it is idle and its address holds too many connections (see Limit).
func Keep(c net.Conn) {
	c = unwrap(c)
	if secured, ok := c.(*tls.Conn); ok {
		c = unwrap(secured.NetConn())
	}
	if c, ok := c.(interface{ limitSlot() *slot }); ok && c.limitSlot() != nil {
		p := c.limitSlot()
		p.limit.mu.Lock()
		defer p.limit.mu.Unlock()
		p.keep()
	}
}
