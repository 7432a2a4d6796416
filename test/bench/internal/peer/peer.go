// Package peer puts values into other stores than etcd, in their own protocols. Like package load it is a
// closed loop of many callers on few connections, and needs little CPU.
package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// Protocol encodes puts and decodes their responses, which arrive in the order of the puts.
type Protocol interface {
	// Open prepares a new connection.
	Open(net.Conn) error

	// Put appends the request to put a value.
	Put(b, key, value []byte) []byte

	// Response returns the length of the first response in b, or 0 if it is not complete.
	Response(b []byte) (int, error)
}

// Options are those of a load.
type Options struct {
	Addr     string
	Protocol func() Protocol // for each connection
	Keys     load.Keys
	Value    int // bytes

	Conns, Streams int           // callers on each connection
	Fill           bool          // put each key once, instead of random ones for the duration
	Warmup         time.Duration // before the measured part
	Duration       time.Duration // of the measured part

	Meter func() (time.Duration, error) // returns the CPU time that the server has used
}

// Run puts values, and returns the results of the measured part.
func Run(ctx context.Context, o Options) (*load.Result, error) {
	var measuring, ended atomic.Bool
	var next atomic.Uint64
	var wait sync.WaitGroup
	results := make([]load.Result, o.Conns)
	failures := make([]error, o.Conns)
	for i := range o.Conns {
		nc, err := net.Dial("tcp", o.Addr)
		if err != nil {
			ended.Store(true)
			wait.Wait()
			return nil, err
		}
		c := conn{Options: o, net: nc, measuring: &measuring, ended: &ended, next: &next, result: &results[i]}
		c.random = rand.New(rand.NewPCG(uint64(i), 1))
		c.protocol = o.Protocol()
		wait.Go(func() {
			defer nc.Close()
			failures[i] = c.run()
		})
	}
	total := &load.Result{}
	var errBefore, errAfter error
	if !o.Fill {
		pause(ctx, o.Warmup)
		var before, after time.Duration
		before, errBefore = o.Meter()
		began := time.Now()
		measuring.Store(true)
		pause(ctx, o.Duration)
		measuring.Store(false)
		total.Elapsed = time.Since(began)
		after, errAfter = o.Meter()
		total.ServerCPU = after - before
		ended.Store(true)
	}
	wait.Wait()
	for i := range results {
		total.Requests += results[i].Requests
		total.Latency.Merge(&results[i].Latency)
	}
	return total, errors.Join(append(failures, errBefore, errAfter, context.Cause(ctx))...)
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// responseTimeout is how long a connection waits for a response.
const responseTimeout = 30 * time.Second

// conn is a connection, owned by one goroutine.
type conn struct {
	Options
	net              net.Conn
	protocol         Protocol
	random           *rand.Rand
	measuring, ended *atomic.Bool
	next             *atomic.Uint64
	result           *load.Result
}

func (c *conn) run() error {
	if err := c.net.SetDeadline(time.Now().Add(responseTimeout)); err != nil {
		return err
	}
	if err := c.protocol.Open(c.net); err != nil {
		return fmt.Errorf("open a connection: %w", err)
	}
	var in, out []byte
	var sent []time.Time // of the requests without a response, oldest first
	value := make([]byte, c.Value+1024)
	for i := range value {
		value[i] = byte(c.random.Uint32())
	}
	free := c.Streams
	for {
		out = out[:0]
		now := time.Now()
		for ; free > 0 && !c.ended.Load(); free-- {
			n := c.random.Uint64N(c.Keys.Count)
			if c.Fill {
				if n = c.next.Add(1) - 1; n >= c.Keys.Count {
					break
				}
			}
			from := c.random.IntN(1024)
			out = c.protocol.Put(out, c.Keys.Key(n), value[from:from+c.Value])
			sent = append(sent, now)
		}
		if len(sent) == 0 {
			return nil
		}
		if len(out) > 0 {
			if _, err := c.net.Write(out); err != nil {
				return err
			}
		}

		in = append(in, make([]byte, 64<<10)...)
		if err := c.net.SetDeadline(now.Add(responseTimeout)); err != nil {
			return err
		}
		n, err := c.net.Read(in[len(in)-64<<10:])
		in = in[:len(in)-64<<10+n]
		if err == io.EOF {
			return errors.New("the server closed the connection")
		}
		if err != nil {
			return err
		}
		now = time.Now()
		rest := in
		for len(sent) > 0 {
			n, err := c.protocol.Response(rest)
			if err != nil {
				return err
			}
			if n == 0 {
				break
			}
			rest = rest[n:]
			if c.measuring.Load() {
				c.result.Requests++
				c.result.Latency.Add(now.Sub(sent[0]))
			}
			sent = sent[1:]
			free++
		}
		in = append(in[:0], rest...)
	}
}
