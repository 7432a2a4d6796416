package failover

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// Safety says when an HTTP request that may have reached an endpoint is sent to another one (F1).
type Safety int

// The values of Safety.
const (
	Never      Safety = iota
	AfterError        // a repetition changes nothing, but may miss an event that the first attempt would still return
	Always
)

// SafetyOf returns the Safety of a request, as far as its method and parameters determine it.
func SafetyOf(method string, query url.Values) Safety {
	switch {
	case method != http.MethodGet:
		return Never
	case query.Get("wait") == "true" && !query.Has("waitIndex"): // a v2 watch that begins now
		return AfterError
	}
	return Always
}

// verifyTimeout limits the delay of a request by probes, which may never succeed behind a load balancer without HTTP/2.
const verifyTimeout = 2 * time.Second

// Send calls attempt with one endpoint after the other, until it succeeds or must not be repeated, and returns its last
// error. The context of an attempt ends when it returns.
func (p *Pool) Send(ctx context.Context, safety Safety, attempt func(context.Context, *Endpoint) error) error {
	if err := p.awaitCluster(ctx, nil, safety == Never); err != nil {
		return err
	}
	err := errors.New("there are no endpoints")
	var avoid []*Endpoint
	confirms := safety == Never && !p.options.Proxy
	if confirms {
		avoid = p.unconfirmed(ctx, overdueBase) // the request should stay with its endpoint if that is only slower
	}
	var tried []*Endpoint
	for moves := 0; ; moves++ {
		all := len(p.Endpoints())
		hasNext := len(tried)+1 < all
		c := p.newCall(ctx, attemptSpec{tried: tried, unconfirmed: avoid}, safety == Always && moves < max(all, movesMin))
		c.hedged = moves
		e := p.chooseForHTTP(c)
		if e == nil {
			p.finish(c, err)
			return err
		}
		f := facts{repeatable: safety != Never, hasNext: hasNext}
		// The kernel accepts connections for a frozen process, so a request that cannot move later needs a probe first.
		if hasNext && safety != Always && !confirms && p.failsVerification(ctx, e) {
			f.ending, err = rejected, ErrAbandoned
		} else {
			limited, cancel := context.WithCancel(c.ctx)
			err = causeOf(limited, attempt(limited, e))
			cancel()
			f.ending = httpEndingOf(err)
		}
		p.finish(c, err)
		if errors.Is(err, errForeignHTTP) && p.rejectedAsForeign(ctx, c, moves) {
			continue
		}
		if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
			p.moveOn(e)
		}
		f.canceled = ctx.Err() != nil
		if decide(f) != move {
			return err
		}
		if f.ending != rejected {
			noteRepetition(ctx)
		}
		tried = append(tried, e)
		if f.ending == abandoned && !hasNext {
			tried = nil // the pool knows which endpoint works, and that may be this one
		}
	}
}

func httpEndingOf(err error) ending {
	switch {
	case err == nil:
		return answered
	case err == ErrAbandoned:
		return abandoned
	case err == ErrLearner, IsDialError(err):
		return rejected
	}
	return broken
}

func (p *Pool) chooseForHTTP(c *call) *Endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	untried := func(e *Endpoint) bool { return !slices.Contains(c.tried, e) }
	if leader := p.leaderForLocked(c); leader >= 0 {
		p.chooseLocked(c, leader, untried)
	} else if i := p.chooseLocked(c, p.mu.current, untried); i >= 0 {
		p.mu.current = i
		if p.options.Proxy {
			p.mu.current++
		}
	}
	return c.endpoint
}

// moveOn makes later requests begin after an endpoint that has failed.
func (p *Pool) moveOn(failed *Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.current = slices.Index(p.mu.endpoints, failed) + 1
}

// verifyTimeOf returns how long a request may wait for probes.
func verifyTimeOf(ctx context.Context) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(verifyTimeout, time.Until(end)*3/4)
	}
	return verifyTimeout
}

func (p *Pool) failsVerification(ctx context.Context, e *Endpoint) bool {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeOf(ctx))
	defer cancel()
	_, leave := p.examine(ctx, e)
	return leave
}

// Transport returns a RoundTripper for the requests that t sends to an endpoint. Each connection may lead to another
// member, or be dead. So after a failure, it closes the idle ones, and new ones prefer another address of the host.
func (p *Pool) Transport(e *Endpoint, t *http.Transport) http.RoundTripper { return transport{p, e, t} }

type transport struct {
	pool     *Pool
	endpoint *Endpoint
	inner    *http.Transport
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	t.pool.mu.Lock()
	stale, outsider, expected := t.endpoint.staleHTTP, t.endpoint.outsider, t.pool.mu.own.lineage.ID
	t.endpoint.staleHTTP = false
	t.pool.mu.Unlock()
	if stale {
		t.inner.CloseIdleConnections()
	}
	if outsider != 0 {
		return nil, errForeignHTTP
	}

	var remote net.Addr
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { remote = info.Conn.RemoteAddr() }}
	r = r.Clone(httptrace.WithClientTrace(r.Context(), trace))
	if !expected.IsZero() {
		r.Header.Set(extension.ClusterHeader, expected.String())
	}
	response, err := t.inner.RoundTrip(r)
	if err == nil && response.Header.Get(extension.ClusterHeader) != "" {
		response.Body.Close()
		response, err = nil, errForeignHTTP
	}
	failed := err != nil && !errors.Is(r.Context().Err(), context.Canceled)
	if remote != nil && (failed || (err == nil && response.StatusCode == http.StatusServiceUnavailable)) {
		t.pool.options.Dialer.Demote(remote)
		t.inner.CloseIdleConnections() // also this one, when it becomes idle
	}
	return response, err
}

// errForeignHTTP is a DialError, because the request has not reached its cluster.
var errForeignHTTP error = DialError{extension.ForeignCluster}

// DialError marks an error of a custom dialer, such as a failed handshake.
type DialError struct{ Err error }

func (e DialError) Error() string { return e.Err.Error() }

// IsDialError reports whether an HTTP request has failed because there was no connection, so that nothing was sent.
func IsDialError(err error) bool {
	if errors.As(err, new(DialError)) {
		return true
	}
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}
