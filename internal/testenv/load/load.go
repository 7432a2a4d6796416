// Package load generates load for a server with etcd's v3 API. It is meant to
// run on the same machine as the server, so it needs only about 2 µs of CPU for
// a request, a tenth of what a general client needs. It contains the loads, and
// the encoding of messages and HTTP/2 for them.
//
// By default, a load is a closed loop: a fixed number of callers, each of which sends
// its next request when it has the response to the last one. So a slower server
// gets fewer requests, and latencies are those of a busy server, not of an
// overloaded one. With Options.Rate it is an open loop, like many independent clients.
//
// Every response is checked. A wrong one counts as an error, not for the rate.
package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
)

// Options define a run.
type Options struct {
	Addr    string      // host:port
	Others  []string    // more addresses; connections use all of them in turn
	TLS     *tls.Config // nil: plain HTTP/2
	Token   string      // of a user; default: none
	Conns   int         // default 1
	Streams int         // callers on each connection, default 1
	Seed    uint64      // of all random choices, default 0

	// Position, if set, is sent as kvorum-position with each request, which then also gets a random ID.
	Position string

	// Rate is the number of requests per second of all connections together. Latencies
	// are measured from the time at which a request is due, also if no caller was free
	// then. Default 0: as many as the server answers.
	Rate float64

	// A run ends with the first of these, or with its context.
	Requests int64         // default 0: no limit
	Duration time.Duration // of the measured part; default 0: no limit

	Warmup time.Duration // before the measured part, default 0

	// Meter returns the CPU time that the server has used. It is called at the
	// beginning and the end of the measured part. Default: no measurement.
	Meter func() (time.Duration, error)
}

// Result holds the results of the measured part of a run. Errors include those
// of the warm-up.
type Result struct {
	Requests   int64 // with a correct response
	Errors     int64
	FirstError error
	Elapsed    time.Duration
	Latency    histogram.Histogram
	ClientCPU  time.Duration // this process
	ServerCPU  time.Duration // according to Meter
}

// Rate returns the number of correct responses per second.
func (r *Result) Rate() float64 { return float64(r.Requests) / r.Elapsed.Seconds() }

// PerRequest divides a CPU time by the number of correct responses.
func (r *Result) PerRequest(cpu time.Duration) time.Duration {
	if r.Requests == 0 {
		return 0
	}
	return cpu / time.Duration(r.Requests)
}

// Err returns an error if there was a wrong response, or none at all.
func (r *Result) Err() error {
	switch {
	case r.Errors > 0:
		return fmt.Errorf("load: %d requests failed, the first with: %w", r.Errors, r.FirstError)
	case r.Requests == 0:
		return errors.New("load: there was no response")
	}
	return nil
}

// run holds what the connections of a run share.
type run struct {
	options    Options
	load       Load
	streamLoad StreamLoad   // nil: use load
	starting   atomic.Int64 // streams that are not ready
	ready      chan struct{}
	measuring  atomic.Bool
	ended      atomic.Bool
	turns      atomic.Int64
}

func (o Options) addr(number int) string {
	if number %= len(o.Others) + 1; number > 0 {
		return o.Others[number-1]
	}
	return o.Addr
}

// turn returns the number of the next request, or false if there are no more.
func (r *run) turn() (uint64, bool) {
	if r.ended.Load() {
		return 0, false
	}
	turn := r.turns.Add(1) - 1
	return uint64(turn), r.options.Requests == 0 || turn < r.options.Requests
}

func (r *run) caller(number int) Caller {
	return r.load.Caller(number, r.options.Conns*r.options.Streams, r.random(number))
}

func (r *run) random(number int) *rand.Rand {
	return rand.New(rand.NewPCG(r.options.Seed, uint64(number)))
}

func newRun(o Options) *run {
	o.Conns, o.Streams = max(o.Conns, 1), max(o.Streams, 1)
	if o.Meter == nil {
		o.Meter = func() (time.Duration, error) { return 0, nil }
	}
	return &run{options: o}
}

// dial opens all connections, or none.
func (r *run) dial() ([]*conn, error) {
	conns := make([]*conn, 0, r.options.Conns)
	for i := range r.options.Conns {
		c, err := dial(r, i)
		if err != nil {
			closeAll(conns)
			return nil, err
		}
		conns = append(conns, c)
	}
	return conns, nil
}

func closeAll(conns []*conn) {
	for _, c := range conns {
		c.net.Close()
	}
}

// collect adds the counters of the connections, whose loops must have ended.
func (r *Result) collect(conns []*conn) {
	for _, c := range conns {
		r.Requests += c.done
		r.Errors += c.errors
		if r.FirstError == nil {
			r.FirstError = c.first
		}
		r.Latency.Merge(&c.latency)
	}
}

// Run runs a load, and returns when all requests have a response or have
// failed. The Result contains the errors of requests; Run returns an error only
// if it could not connect or measure.
func Run(ctx context.Context, load Load, o Options) (*Result, error) {
	r := newRun(o)
	r.load = load
	conns, err := r.dial()
	if err != nil {
		return nil, err
	}
	defer closeAll(conns)
	loops := make([]func(), len(conns))
	for i, c := range conns {
		loops[i] = c.loop
	}
	result, err := r.drive(ctx, loops)
	result.collect(conns)
	return result, err
}

// drive runs the loops until the end of the run, and measures them.
func (r *run) drive(ctx context.Context, each []func()) (*Result, error) {
	o := r.options
	var loops sync.WaitGroup
	over := make(chan struct{})
	begin := func() {
		for _, loop := range each {
			loops.Go(loop)
		}
		go func() {
			loops.Wait()
			close(over)
		}()
	}

	// With a warm-up the loops start before the measurement; without one
	// afterwards, so that it includes all responses.
	if o.Warmup > 0 {
		begin()
		pause(ctx, over, o.Warmup)
	}
	server, errBefore := r.options.Meter()
	client, start := ownCPU(), time.Now()
	r.measuring.Store(true)
	if o.Warmup == 0 {
		begin()
	}
	pause(ctx, over, o.Duration)
	r.measuring.Store(false)
	result := &Result{Elapsed: time.Since(start), ClientCPU: ownCPU() - client}
	serverAfter, errAfter := r.options.Meter()
	result.ServerCPU = serverAfter - server

	r.ended.Store(true)
	<-over
	return result, errors.Join(errBefore, errAfter)
}

// Hold opens connections, sends one request of each caller, and keeps the idle
// connections open until release is called.
func Hold(ctx context.Context, load Load, o Options) (release func(), err error) {
	var conns []*conn
	release = func() { closeAll(conns) }
	for i := range o.Conns {
		r := newRun(o)
		r.load, r.options.Requests = load, int64(r.options.Streams)
		c, err := dial(r, i)
		if err == nil {
			conns = append(conns, c)
			c.loop()
			c.in, c.out = nil, nil
			err = errors.Join(c.first, ctx.Err())
		}
		if err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

// pause returns after d (0: never), or when over is closed or ctx ends.
func pause(ctx context.Context, over <-chan struct{}, d time.Duration) {
	var timeout <-chan time.Time
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-timeout:
	case <-over:
	case <-ctx.Done():
	}
}

func ownCPU() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0 // cannot fail with these arguments
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func connect(addr string, trust *tls.Config) (net.Conn, error) {
	nc, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	if trust == nil {
		return nc, nil
	}
	config := trust.Clone()
	config.NextProtos = []string{http2Protocol}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(addr) // it was dialled, so it parses
	}
	secure := tls.Client(nc, config)
	if err := secure.SetDeadline(time.Now().Add(ioTimeout)); err != nil {
		nc.Close()
		return nil, fmt.Errorf("load: %w", err)
	}
	// The deadline is for the handshake alone: a watch stream sets none, and would end with it.
	if err := errors.Join(secure.Handshake(), secure.SetDeadline(time.Time{})); err != nil {
		nc.Close()
		return nil, fmt.Errorf("load: TLS with %s: %w", addr, err)
	}
	if got := secure.ConnectionState().NegotiatedProtocol; got != http2Protocol {
		nc.Close()
		return nil, fmt.Errorf("load: %s uses %q over TLS, not %q", addr, got, http2Protocol)
	}
	return secure, nil
}

const http2Protocol = "h2"

// Head returns the revision of the server, with a linearizable read.
func Head(ctx context.Context, o Options) (int64, error) {
	a, err := readOnce(ctx, rangeRequest{key: []byte{0}}, o)
	if err == nil && a.revision == 0 {
		err = errors.New("a range answered without a revision")
	}
	return a.revision, err
}

// Count returns how many of the keys exist, with a linearizable read.
func Count(ctx context.Context, keys Keys, o Options) (int64, error) {
	keys = keys.filled()
	a, err := readOnce(ctx, rangeRequest{key: keys.append(nil, 0), end: keys.end(), limit: 1}, o)
	return a.number, err
}

func readOnce(ctx context.Context, r rangeRequest, o Options) (response, error) {
	q := single{rangeRequest: r}
	o.Conns, o.Streams, o.Requests = 1, 1, 1
	result, err := Run(ctx, &q, o)
	if err == nil {
		err = result.Err()
	}
	return q.response, err
}

// single is a load of one range request.
type single struct {
	rangeRequest
	response response
}

func (q *single) Caller(int, int, *rand.Rand) Caller { return q }

func (q *single) Request(message []byte, _ uint64) (Method, []byte) {
	return KVRange, appendRange(message, q.rangeRequest)
}

// Check stores the numbers in the response; the rest is part of the message.
func (q *single) Check(message []byte) error {
	a, err := readRange(message)
	q.response = response{revision: a.revision, number: a.number}
	return err
}
