package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// TCPOptions configure RunTCP. Endpoints or Lookup is required.
type TCPOptions struct {
	Endpoints []string // host:port; a scheme is ignored
	Lookup    func(context.Context) ([]string, error)

	Listen     string        // default DefaultListen
	Listener   net.Listener  // replaces Listen; RunTCP closes it
	RetryDelay time.Duration // time before an unreachable endpoint is tried again; default 1 min
	Logger     *slog.Logger  // default: none

	Listening func(net.Addr) // called with the address once RunTCP listens; may be nil
}

const dialTimeout = 5 * time.Second

// RunTCP forwards TCP connections to the endpoints in turn until ctx ends. It
// does not interpret them: TLS and authentication are between client and
// member. The port is free when it returns.
func RunTCP(ctx context.Context, o TCPOptions) error {
	if o.Listen == "" {
		o.Listen = DefaultListen
	}
	if o.RetryDelay == 0 {
		o.RetryDelay = time.Minute
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Listener != nil {
		defer o.Listener.Close()
	}
	p := &tcpProxy{options: o}
	if err := p.lookup(ctx); err != nil {
		return err
	}
	l := o.Listener
	if l == nil {
		var err error
		if l, err = new(net.ListenConfig).Listen(ctx, "tcp", o.Listen); err != nil {
			return fmt.Errorf("listen: %w", err)
		}
	}
	if o.Listening != nil {
		o.Listening(l.Addr())
	}
	o.Logger.Info("ready to proxy client requests", "listen-addr", l.Addr().String(), "endpoints", p.addresses())

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	if o.Lookup != nil {
		running.Go(func() { p.refresh(ctx) })
	}
	running.Go(func() {
		<-ctx.Done()
		l.Close()
	})
	for {
		c, err := socket.Accept(ctx, l, func(err error) { o.Logger.Warn("could not accept", "error", err) })
		if err != nil {
			return nil // ctx has ended, since nothing else closes l
		}
		running.Go(func() { p.forward(ctx, c) })
	}
}

// tcpProxy holds the endpoints for connections.
type tcpProxy struct {
	options TCPOptions

	mu struct {
		sync.Mutex
		endpoints []*endpoint
		next      int
	}
}

type endpoint struct {
	address string
	retryAt time.Time // not used before, unless no other endpoint is reachable
}

// lookup sets the endpoints from the options or from Lookup.
func (p *tcpProxy) lookup(ctx context.Context) error {
	found := p.options.Endpoints
	if p.options.Lookup != nil {
		var err error
		if found, err = p.options.Lookup(ctx); err != nil {
			return err
		}
	}
	var fresh []*endpoint
	for _, name := range found {
		address := strings.TrimSpace(name)
		if u, err := url.Parse(address); err == nil && u.Host != "" {
			address = u.Host
		}
		if _, _, err := net.SplitHostPort(address); err != nil {
			return fmt.Errorf("endpoint %q: %w", name, err)
		}
		fresh = append(fresh, &endpoint{address: address})
	}
	if len(fresh) == 0 {
		return errors.New("--endpoints is required")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, e := range fresh {
		if at := slices.IndexFunc(p.mu.endpoints, func(old *endpoint) bool { return old.address == e.address }); at >= 0 {
			fresh[i] = p.mu.endpoints[at]
		}
	}
	p.mu.endpoints = fresh
	return nil
}

func (p *tcpProxy) refresh(ctx context.Context) {
	for {
		select {
		case <-time.After(p.options.RetryDelay):
		case <-ctx.Done():
			return
		}
		if err := p.lookup(ctx); err != nil && ctx.Err() == nil {
			p.options.Logger.Warn("could not look up the endpoints", "error", err)
		}
	}
}

func (p *tcpProxy) addresses() (all []string) {
	for _, e := range p.mu.endpoints {
		all = append(all, e.address)
	}
	return all
}

// next returns the endpoints in the order in which to try them: in turn, and
// unreachable ones last.
func (p *tcpProxy) next() []*endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.next++
	n := len(p.mu.endpoints)
	var reachable, unreachable []*endpoint
	for i := range n {
		e := p.mu.endpoints[(p.mu.next+i)%n]
		if time.Now().Before(e.retryAt) {
			unreachable = append(unreachable, e)
		} else {
			reachable = append(reachable, e)
		}
	}
	return append(reachable, unreachable...)
}

// dial connects to the first reachable endpoint.
func (p *tcpProxy) dial(ctx context.Context) (net.Conn, error) {
	var errs []error
	for _, e := range p.next() {
		c, err := resolve.DialTimeout(ctx, "tcp", e.address, dialTimeout)
		p.mu.Lock()
		if err != nil {
			e.retryAt = time.Now().Add(p.options.RetryDelay)
		} else {
			e.retryAt = time.Time{}
		}
		p.mu.Unlock()
		if err == nil {
			return c, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// forward forwards a connection until both directions have ended.
func (p *tcpProxy) forward(ctx context.Context, in net.Conn) {
	defer in.Close()
	out, err := p.dial(ctx)
	if err != nil {
		p.options.Logger.Warn("no endpoint is reachable", "error", err)
		return
	}
	defer out.Close()
	stop := context.AfterFunc(ctx, func() {
		in.Close()
		out.Close()
	})
	defer stop()
	var back sync.WaitGroup
	back.Go(func() { copyUntilEOF(in, out) })
	copyUntilEOF(out, in)
	back.Wait()
}

// copyUntilEOF copies one direction and closes it at its end. After an error it
// closes both connections.
func copyUntilEOF(to, from net.Conn) {
	_, err := io.Copy(to, from)
	half, ok := to.(interface{ CloseWrite() error })
	if err != nil || !ok || half.CloseWrite() != nil {
		to.Close()
		from.Close()
	}
}
