//go:build process

package crash

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// delayedAddress returns an address that forwards to another one, with a delay in each direction. Unlike
// network.Fault.Delay, it does not limit the throughput.
func delayedAddress(t *testing.T, behind string, delay time.Duration) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { l.Close(); running.Wait() })
	carry := func(to io.WriteCloser, from io.ReadCloser) {
		context.AfterFunc(t.Context(), func() { from.Close() })
		lane := make(chan packet, 1000)
		running.Go(func() {
			defer to.Close()
			for p := range lane {
				time.Sleep(time.Until(p.due))
				_, _ = to.Write(p.content) // or the connection has ended
			}
		})
		defer close(lane)
		for buffer := make([]byte, 16<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			lane <- packet{append([]byte(nil), buffer[:n]...), time.Now().Add(delay)}
		}
	}
	running.Go(func() {
		for {
			caller, err := l.Accept()
			if err != nil {
				return // closed
			}
			callee, err := net.Dial("tcp", behind)
			if err != nil {
				caller.Close()
				continue
			}
			running.Go(func() { carry(callee, caller) })
			running.Go(func() { carry(caller, callee) })
		}
	})
	return l.Addr().String()
}

// With five members, a read at a follower takes two round trips. That is longer than the interval between its retries.
func TestReadsAndRenewals_SucceedAt300msRoundTrip(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := &cluster{t: t, flags: []string{"--logger=zap"}}
	for range 5 {
		m := c.newMember()
		m.url = "http://" + delayedAddress(t, m.peer, 150*time.Millisecond)
	}
	c.bootstrap(0)
	lease, err := c.c.Grant(t.Context(), 200)
	if err != nil {
		t.Fatal(err)
	}
	var clients sync.WaitGroup
	for _, m := range c.members {
		clients.Go(func() {
			began := time.Now()
			m.ready(t, m.client)
			read := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if _, err := m.client.KeepAliveOnce(ctx, lease.ID); err != nil {
				t.Errorf("renewal at %s: %v", m.name, err)
			}
			t.Logf("%s: read in %v, renewal in %v", m.name, read.Sub(began), time.Since(read))
		})
	}
	clients.Wait()
}
