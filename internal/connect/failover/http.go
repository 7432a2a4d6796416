package failover

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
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
	err := errors.New("there are no endpoints")
	var avoid []*Endpoint
	confirms := safety == Never && !p.options.Proxy
	if confirms {
		avoid = p.unconfirmed(ctx, overdueBase) // the request should stay with its endpoint if that is only slower
	}
	for tried := []*Endpoint(nil); ; {
		limited, cancel := context.WithCancelCause(ctx)
		c := &call{pool: p, tried: tried, avoid: avoid}
		_, all := p.candidates(tried)
		hasNext := len(tried)+1 < all
		if hasNext && safety == Always {
			c.abandon = cancel
		}
		e := p.chooseForHTTP(c)
		if e == nil {
			cancel(nil)
			return err
		}
		// The kernel accepts connections for a frozen process, so a request that cannot move later needs a probe first.
		if hasNext && safety != Always && !confirms && p.failsVerification(ctx, e) {
			err = ErrAbandoned
		} else {
			err = causeOf(limited, attempt(limited, e))
		}
		cancel(nil)
		p.finish(c, err)
		if err == nil || errors.Is(ctx.Err(), context.Canceled) {
			return err
		}
		p.moveOn(e)
		mayRepeat := safety != Never || err == ErrAbandoned || err == ErrLearner || IsDialError(err)
		if !mayRepeat || ctx.Err() != nil {
			return err
		}
		tried = append(tried, e)
	}
}

func (p *Pool) chooseForHTTP(c *call) *Endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := p.chooseLocked(c, p.mu.current, func(e *Endpoint) bool { return !slices.Contains(c.tried, e) }); i >= 0 {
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
	return p.shouldLeave(ctx, e)
}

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
