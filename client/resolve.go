package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// ErrNoInstance is the error of [Client.Pick] if no instance should get traffic.
var ErrNoInstance = errors.New("the service has no available instance")

// Resolve returns the instances of a service that should get traffic and have all the tags, sorted by ID.
//
// The first call for a service waits for the cluster. The client then follows the service until it is closed, so later
// calls make no request, and return the last known instances during an outage.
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
}

// routed returns the instances that should get traffic. The caller must not change them.
func (c *Client) routed(ctx context.Context, service string) ([]services.Instance, error) {
	if err := services.CheckName("name", service); err != nil {
		return nil, err
	}
	known, _ := c.resolvers.LoadOrStore(service, &resolver{loaded: make(chan struct{})})
	r := known.(*resolver)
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

// follow keeps the copy current. If the user is rejected, it discards the copy, so that the next call reports that.
func (r *resolver) follow(ctx context.Context, c *Client, service string) {
	var first sync.Once
	o := view.Options{Timeout: c.conn.Timeout}
	o.Key, o.End = services.Range(service)
	o.Apply = func(u view.Update) error {
		r.catalog.Apply(u)
		first.Do(func() { close(r.loaded) })
		return nil
	}
	o.Failed = func(err error) error {
		if coord.Denied(err) {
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
