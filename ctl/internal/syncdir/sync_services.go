package syncdir

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/coord"
	"github.com/kvorum/kvorum/internal/coord/services"
	"github.com/kvorum/kvorum/internal/coord/view"
)

// templateServices provides the function "service" of templates. It follows a service from its first use, so sync
// needs permission only for the services that its templates name.
type templateServices struct {
	ctx     context.Context // ends the goroutines
	store   coord.Store
	timeout time.Duration
	logf    func(format string, args ...any)
	changed chan struct{} // capacity 1

	catalogs map[string]*services.Catalog // by name
	running  sync.WaitGroup
}

// instances returns the instances of a service that have an address and all the tags, and should get traffic.
func (t *templateServices) instances(name string, tags ...string) (found []services.Instance, err error) {
	if err := services.CheckName("the service name", name); err != nil {
		return nil, err
	}
	catalog := t.catalogs[name]
	if catalog == nil {
		if catalog, err = services.Read(t.ctx, t.store, name, t.timeout); err != nil {
			return nil, fmt.Errorf("reading the service %s: %w", name, err)
		}
		t.catalogs[name] = catalog
		t.running.Go(func() { t.follow(name, catalog) })
	}
	for _, in := range services.Tagged(catalog.Service(name).Routed, tags...) {
		if in.Addr != "" {
			found = append(found, in)
		}
	}
	return found, nil
}

func (t *templateServices) follow(name string, catalog *services.Catalog) {
	key, end := services.Range(name)
	failed := false
	_ = view.Follow(t.ctx, t.store, view.Options{
		Key: key, End: end, Timeout: t.timeout,
		Failed: func(err error) error {
			if coord.Denied(err) && !failed { // sync reports outages itself
				failed = true
				t.logf("The service %s cannot be read: %v. Its last known instances stay.", name, err)
			}
			return nil
		},
		Apply: func(u view.Update) error {
			if catalog.Apply(u); u.Reset || len(u.Events) > 0 {
				failed = false
				select {
				case t.changed <- struct{}{}:
				default:
				}
			}
			return nil
		},
	})
}
