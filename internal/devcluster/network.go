package devcluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
)

// network connects the members, and disconnects some of them from the others.
// Members dial each other, so each connection is known from both of its ends.
type network struct {
	mu    sync.Mutex
	apart map[*Member]bool // one side of the partition; all other members form the other side
	open  map[*conn]bool
}

// conn is a connection between two members.
type conn struct {
	net.Conn
	network  *network
	from, to *Member
}

func (c *conn) Close() error {
	c.network.mu.Lock()
	delete(c.network.open, c)
	c.network.mu.Unlock()
	return c.Conn.Close()
}

var errPartition = errors.New("partitioned")

// Partition disconnects some members from all others. They stay connected to each
// other, and clients to all members.
func (c *Cluster) Partition(members ...*Member) {
	n := &c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	n.apart = map[*Member]bool{}
	for _, m := range members {
		n.apart[m] = true
	}
	for c := range n.open {
		if n.apart[c.from] != n.apart[c.to] {
			c.Conn.Close()
		}
	}
}

// Heal connects all members again.
func (c *Cluster) Heal() { c.Partition() }

func (c *Cluster) connected(a, b *Member) bool {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	return c.network.apart[a] == c.network.apart[b]
}

// dialerOf returns the function by which a member connects to the others.
func (c *Cluster) dialerOf(from *Member) func(ctx context.Context, network, address string) (net.Conn, error) {
	n := &c.network
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed, err := new(net.Dialer).DialContext(ctx, network, address)
		to := slices.IndexFunc(c.Members, func(m *Member) bool { return m.peer == address })
		if err != nil || to < 0 {
			return dialed, err
		}
		between := &conn{dialed, n, from, c.Members[to]}
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.apart[from] != n.apart[between.to] {
			return nil, errors.Join(errPartition, dialed.Close())
		}
		if n.open == nil {
			n.open = map[*conn]bool{}
		}
		n.open[between] = true
		return between, nil
	}
}
