// Package modules lists the modules (route.Module) that members and proxies run.
package modules

import (
	"context"
	"sync"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Paths are the prefixes of the paths of all routes.
var Paths = []string{kvstore.Prefix, services.ConsulPrefix}

// Set is the modules of one member or proxy.
type Set struct {
	all      []route.Module
	Services *services.Module
	Queues   *queue.Module
}

// New returns the modules of a host.
func New(host route.Host) *Set {
	host.Waits = new(route.Waits)
	s := &Set{Services: services.New(host), Queues: queue.NewModule(host)}
	reports := machines.Module{Host: host}
	s.Services.Drains = map[string]services.DrainFunc{machines.Service: reports.Drain}
	s.all = []route.Module{
		s.Services, keys.New(host), reports, lock.NewModule(host), s.Queues,
	}
	return s
}

// Routes returns the routes of all modules.
func (s *Set) Routes() (routes []route.Route) {
	for _, m := range s.all {
		routes = append(routes, m.Routes()...)
	}
	return routes
}

// Run runs all modules until ctx ends.
func (s *Set) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, m := range s.all {
		wg.Go(func() { m.Run(ctx) })
	}
	wg.Wait()
}
