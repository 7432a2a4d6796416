// Package network forwards the connections between the processes of a test, and injects faults into them.
package network

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// A Network forwards the connections between members: each member advertises an address of the network. Each direction
// between two members can have its own fault.
type Network struct {
	mu struct {
		sync.Mutex
		faults   map[Way]Fault
		changed  wake.Notifier // notified when the faults change
		crossing map[*crossing]bool
		targets  map[string]string // the address behind each listener
		truncate int               // number of snapshots that are still to be truncated
	}
}

// A Way is one direction between two members. An unknown member is 0.
type Way struct{ From, To uint64 }

func (w Way) back() Way { return Way{w.To, w.From} }

// A Fault disturbs a way; the zero value does not.
type Fault struct {
	Hold   bool          // bytes are delayed, connections stay open
	Refuse bool          // connections are closed
	Delay  time.Duration // of each piece
	MTU    int           // if set, a longer piece stalls its connection
}

// crossing is one connection through the network.
type crossing struct {
	way   Way // from the caller
	ends  [2]net.Conn
	bytes atomic.Int64 // that may still pass, if limited
	limit bool
}

func (c *crossing) cut() {
	for _, end := range c.ends {
		end.Close()
	}
}

// New returns a network without faults.
func New() *Network {
	n := &Network{}
	n.mu.faults = map[Way]Fault{}
	n.mu.crossing = map[*crossing]bool{}
	n.mu.targets = map[string]string{}
	return n
}

// Set changes the fault of ways.
func (n *Network) Set(fault Fault, ways ...Way) {
	n.mu.Lock()
	for _, w := range ways {
		n.mu.faults[w] = fault
	}
	n.mu.changed.Broadcast()
	n.mu.Unlock()
	if fault.Refuse {
		n.Cut(ways...)
	}
}

// Cut closes the existing connections on ways.
func (n *Network) Cut(ways ...Way) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.mu.crossing {
		for _, w := range ways {
			if c.way == w || c.way == w.back() {
				c.cut()
			}
		}
	}
}

// TruncateSnapshots closes the connections of the next snapshots in the middle.
func (n *Network) TruncateSnapshots(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.truncate = count
}

// Untruncated returns the number of snapshots that are still to be truncated.
func (n *Network) Untruncated() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.truncate
}

// Listen returns an address that forwards to a member's peer address until the test ends. The hello of a connection
// names its way, so the members must not use TLS.
func (n *Network) Listen(t testing.TB, behind string) string {
	t.Helper()
	return n.listen(t, behind, readHello)
}

// ListenOpaque is like Listen for any protocol, including TLS. The function wayOf tells the way of a new connection,
// for example with Caller, and must not read from it.
func (n *Network) ListenOpaque(t testing.TB, behind string, wayOf func(net.Conn) Way) string {
	t.Helper()
	return n.listen(t, behind, func(caller net.Conn) opening { return opening{way: wayOf(caller)} })
}

// Redirect leads new connections to one of the network's addresses elsewhere, as a changed DNS record does.
func (n *Network) Redirect(addr, behind string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.targets[addr] = behind
}

// An opening is what the network knows about a new connection.
type opening struct {
	way      Way
	snapshot bool   // the connection carries a snapshot
	head     []byte // what has already been read from the caller
}

func (n *Network) listen(t testing.TB, behind string, open func(net.Conn) opening) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n.Redirect(l.Addr().String(), behind)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return // closed
			}
			n.mu.Lock()
			target := n.mu.targets[l.Addr().String()]
			n.mu.Unlock()
			running.Go(func() { n.cross(ctx, conn, target, open) })
		}
	})
	t.Cleanup(func() {
		stop()
		l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

// Offsets in a hello: see internal/server/consensus/peer/PROTOCOL.md.
const (
	helloMagic    = "\x8bkvpr"
	helloLane     = 20
	helloFrom     = 30
	helloTo       = 38
	helloBytes    = 46
	snapshotLane  = 4
	snapshotBytes = 400 << 10 // that pass of one that is cut
)

// readHello reads the beginning of a connection between members.
func readHello(caller net.Conn) opening {
	head := make([]byte, helloBytes)
	read, err := io.ReadFull(caller, head)
	if err != nil || string(head[:len(helloMagic)]) != helloMagic {
		return opening{head: head[:read]}
	}
	way := Way{binary.BigEndian.Uint64(head[helloFrom:]), binary.BigEndian.Uint64(head[helloTo:])}
	return opening{way: way, snapshot: way.From != 0 && head[helloLane] == snapshotLane, head: head}
}

// cross forwards one connection.
func (n *Network) cross(ctx context.Context, caller net.Conn, behind string, open func(net.Conn) opening) {
	defer caller.Close()
	stop := context.AfterFunc(ctx, func() { caller.Close() })
	defer stop()
	opened := open(caller)
	c := &crossing{way: opened.way}
	if !n.pass(ctx, c.way) {
		return
	}
	callee, err := net.Dial("tcp", behind)
	if err != nil {
		return
	}
	defer callee.Close()
	stop = context.AfterFunc(ctx, func() { callee.Close() })
	defer stop()

	c.ends = [2]net.Conn{caller, callee}
	n.mu.Lock()
	n.mu.crossing[c] = true
	if n.mu.truncate > 0 && opened.snapshot {
		n.mu.truncate--
		c.limit = true
		c.bytes.Store(snapshotBytes)
	}
	n.mu.Unlock()
	defer func() {
		n.mu.Lock()
		delete(n.mu.crossing, c)
		n.mu.Unlock()
	}()

	var both sync.WaitGroup
	both.Go(func() { n.carry(ctx, c, callee, io.MultiReader(bytes.NewReader(opened.head), caller), c.way) })
	both.Go(func() { n.carry(ctx, c, caller, callee, c.way.back()) })
	both.Wait()
}

// carry copies one direction until its end.
func (n *Network) carry(ctx context.Context, c *crossing, to net.Conn, from io.Reader, w Way) {
	piece := make([]byte, 16<<10)
	for {
		k, err := from.Read(piece)
		if !n.pass(ctx, w) || !n.passSize(ctx, w, k) {
			c.cut()
			return
		}
		if k > 0 {
			if c.limit && c.bytes.Add(-int64(k)) < 0 { // either side may have opened the connection
				c.cut()
				return
			}
			if _, err := to.Write(piece[:k]); err != nil {
				c.cut()
				return
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			_ = to.(*net.TCPConn).CloseWrite() // or it is closed
			return
		case err != nil:
			c.cut()
			return
		}
	}
}

// pass waits until bytes may pass. It returns false if the connection ends
// instead.
func (n *Network) pass(ctx context.Context, w Way) bool {
	for {
		n.mu.Lock()
		is, changed := n.mu.faults[w], n.mu.changed.Next()
		n.mu.Unlock()
		var later <-chan time.Time
		switch {
		case is.Refuse:
			return false
		case is.Hold:
		case is.Delay > 0:
			later = time.After(is.Delay)
		default:
			return true
		}
		select {
		case <-later:
			return true
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// passSize waits until a piece of this size may pass. It returns false if ctx ends first.
func (n *Network) passSize(ctx context.Context, w Way, size int) bool {
	for {
		n.mu.Lock()
		mtu, changed := n.mu.faults[w].MTU, n.mu.changed.Next()
		n.mu.Unlock()
		if mtu == 0 || size <= mtu {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
