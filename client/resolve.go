package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// ErrNoInstance is the error of [Client.Pick] if no instance should get traffic.
var ErrNoInstance = errors.New("the service has no available instance")

// Resolve returns the instances of a service that should get traffic and have all the tags, sorted by ID.
//
// The first call for a service waits for the cluster. The client then follows the service, so later calls make no
// request. They return the last known instances during an outage, and while the client's password is rejected. The
// client stops following a service that no call has named for an hour, or for a minute if it has no instances.
func (c *Client) Resolve(ctx context.Context, service string, tags ...string) ([]Instance, error) {
	routed, err := c.routed(ctx, service)
	var all []Instance
	for _, in := range services.Tagged(routed, tags...) {
		all = append(all, instanceOf(in))
	}
	return all, failed(ctx, "resolve", service, err)
}

// Pick returns a random result of [Client.Resolve] that has an address, in proportion to the weights.
func (c *Client) Pick(ctx context.Context, service string, tags ...string) (Instance, error) {
	routed, err := c.routed(ctx, service)
	var picked services.Instance
	total := 0
	for _, in := range services.Tagged(routed, tags...) {
		if in.Addr == "" {
			continue
		}
		weight := min(max(in.Weight, 1), math.MaxUint16) // any user with write permission can store any number
		total += weight
		if rand.IntN(total) < weight {
			picked = in
		}
	}
	if total == 0 {
		return Instance{}, failed(ctx, "resolve", service, cmp.Or(err, ErrNoInstance))
	}
	return instanceOf(picked), nil
}

func instanceOf(in services.Instance) Instance {
	return Instance{ID: in.ID, Addr: in.Addr, Weight: in.Weight, Tags: slices.Clone(in.Tags), Meta: maps.Clone(in.Meta)}
}

// resolver is the local copy of one service.
type resolver struct {
	start   sync.Once
	catalog services.Catalog
	loaded  chan struct{} // closed when the first read has ended
	err     error         // the result of that read
	used    atomic.Bool   // a call has used it since the last update
}

// The times after which an unused resolver ends. One without instances would be of little use during an outage.
const unusedMax, unusedEmptyMax = time.Hour, time.Minute

var errUnused = errors.New("the service is no longer used")

// routed returns the instances that should get traffic. The caller must not change them.
func (c *Client) routed(ctx context.Context, service string) ([]services.Instance, error) {
	if err := services.CheckName("name", service); err != nil {
		return nil, err
	}
	known, _ := c.resolvers.LoadOrStore(service, &resolver{loaded: make(chan struct{})})
	r := known.(*resolver)
	if !r.used.Load() {
		r.used.Store(true)
	}
	r.start.Do(func() {
		_, _ = c.background(func(ctx context.Context) { r.follow(ctx, c, service) }) // fails only if c.open has ended
	})
	select {
	case <-r.loaded:
		return r.catalog.Service(service).Routed, r.err
	case <-c.open.Done():
		return nil, ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// follow keeps the copy current until it is no longer used. If the user loses the permission, it discards the copy, so
// that the next call reports that. A rejected password does not: its rotation would stop the traffic between services.
func (r *resolver) follow(ctx context.Context, c *Client, service string) {
	var (
		first    sync.Once
		lastUsed time.Time // zero until the copy is loaded
		warned   bool
	)
	o := view.Options{Timeout: c.conn.Timeout}
	o.Key, o.End = services.Range(service)
	o.Apply = func(u view.Update) error {
		r.catalog.Apply(u)
		first.Do(func() { close(r.loaded) })
		warned = false
		if r.used.Swap(false) {
			lastUsed = time.Now()
		}
		unused := time.Since(lastUsed)
		if unused > unusedMax || (unused > unusedEmptyMax && len(r.catalog.Service(service).Instances) == 0) {
			return errUnused
		}
		return nil
	}
	o.Failed = func(err error) error {
		switch {
		case kvstore.NeedsLogin(err) && !lastUsed.IsZero():
			if !warned {
				slog.Warn("kvorum: cannot log in; using the last known instances", "service", service, "error", err)
			}
			warned = true
		case kvstore.Denied(err):
			return err
		}
		return nil
	}
	err := view.Follow(ctx, c.conn.Store, o)
	c.resolvers.Delete(service)
	first.Do(func() {
		r.err = cmp.Or(context.Cause(ctx), err)
		close(r.loaded)
	})
}
