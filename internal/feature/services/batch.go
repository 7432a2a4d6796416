package services

import (
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// batches combines the lease renewals of concurrent heartbeats that have the same credentials. A renewal's main cost is
// waking goroutines on the way to the leader, which a batch does only once.
//
// The first heartbeat of a batch waits for others and then sends it. The wait grows with the number of recent
// concurrent heartbeats, so a client that sends one after the other never waits.
//
// A heartbeat over HTTP costs 107 µs of CPU time. It costs 149 µs without the batches, and 259 µs if the idle streams are not
// reused either (medians of five alternating rounds, on busy cores).
type batches struct {
	mu      sync.Mutex
	callers map[digest]*caller
}

// digest is the hash of a route.Request.Caller. It bounds the size of map keys, since a client can make Caller long.
type digest = [sha256.Size]byte

// caller is the state of one set of credentials. It is guarded by batches.mu.
type caller struct {
	open     *batch // still accepts heartbeats; may be nil
	inFlight int    // batches that have no response yet
	joined   int    // heartbeats that have joined the last batch
}

type batch struct {
	leases []int64
	joined int
	done   chan struct{} // closed when ttls and err contain the result
	ttls   txn.TTLs
	err    error
}

const (
	batchLeasesMax = 256
	batchWaitStep  = 500 * time.Microsecond // wait added per recent concurrent heartbeat
	batchWaitMax   = 5 * time.Millisecond
	callersMax     = 10_000
)

// sendBatch renews the leases of a batch.
type sendBatch func(leases []int64) (txn.TTLs, error)

// renew adds leases to the open batch for credentials, and reports whether all of them were renewed. The call that
// opens a batch also sends it, with send.
func (s *batches) renew(ctx context.Context, credentials string, leases []int64, send sendBatch) bool {
	key := sha256.Sum256([]byte(credentials))
	s.mu.Lock()
	c := s.caller(key)
	b, wait := c.open, min(time.Duration(c.inFlight+c.joined)*batchWaitStep, batchWaitMax)
	first := b == nil || len(b.leases) >= batchLeasesMax
	if first {
		b = &batch{done: make(chan struct{})}
		c.open = b
	} else {
		b.joined++
	}
	b.leases = append(b.leases, leases...)
	s.mu.Unlock()

	if first {
		if wait > 0 {
			pause.For(ctx, wait)
		}
		s.send(c, b, send)
	}
	select {
	case <-b.done:
		return b.err == nil && !slices.ContainsFunc(leases, b.ttls.Expired)
	case <-ctx.Done():
		return false
	}
}

// caller returns the state of a set of credentials. s.mu is held.
func (s *batches) caller(key digest) *caller {
	c := s.callers[key]
	if c == nil {
		if s.callers == nil || len(s.callers) >= callersMax {
			s.callers = map[digest]*caller{} // batches in progress keep their state
		}
		c = new(caller)
		s.callers[key] = c
	}
	return c
}

// send closes a batch and sends it.
func (s *batches) send(c *caller, b *batch, send sendBatch) {
	s.mu.Lock()
	if c.open == b {
		c.open = nil
	}
	c.joined = b.joined
	c.inFlight++
	s.mu.Unlock()

	b.ttls, b.err = send(b.leases)

	s.mu.Lock()
	c.inFlight--
	s.mu.Unlock()
	close(b.done)
}
