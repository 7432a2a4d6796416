package syncdir

import (
	"context"
	"fmt"
	"regexp"
	"sync"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// templateServices provides the function "service" of templates. It follows a service from its first use, so sync
// needs permission only for the services that its templates name.
type templateServices struct {
	ctx     context.Context // ends the goroutines
	session *cli.Session
	logf    func(format string, args ...any)
	changed func()
	running *sync.WaitGroup

	catalogs map[string]*services.Catalog // by name
	warned   map[string]bool              // tags for which a warning was logged
}

// instances returns the instances of a service that have an address and all the tags, and should get traffic. It
// also returns the revision of the service.
func (t *templateServices) instances(name string, tags ...string) (found []services.Instance, revision int64, err error) {
	if err := services.CheckName("the service name", name); err != nil {
		return nil, 0, err
	}
	catalog := t.catalogs[name]
	if catalog == nil {
		catalog, err = services.Read(t.ctx, t.session.Store, name, t.session.Timeout)
		if cli.IsDenial(err) {
			return nil, 0, serviceDenied{name, t.session.GrantCommand(rights.Read(rights.Service(name)))}
		}
		if err != nil {
			return nil, 0, fmt.Errorf("reading the service %s: %w", name, err)
		}
		t.catalogs[name] = catalog
		t.running.Go(func() { t.follow(name, catalog) })
	}
	service := catalog.Service(name)
	for _, in := range services.Tagged(service.Routed, tags...) {
		if in.Addr != "" {
			found = append(found, in)
		}
	}
	for _, tag := range tags {
		if len(found) == 0 && healthFilter.MatchString(tag) && !t.warned[tag] {
			t.warned[tag] = true
			t.logf("Warning: no instance of %s has the tag %q. Unlike in consul-template, the arguments of service "+
				"are tags, and it lists only instances that should get traffic.", name, tag)
		}
	}
	return found, service.Revision, nil
}

// serviceDenied is the error for a service that the user may not read. It includes the remedy, because it is logged.
type serviceDenied struct{ name, grantCommand string }

func (e serviceDenied) Error() string {
	return fmt.Sprintf(`the user may not read the service %s; to allow it, run "%s"`, e.name, e.grantCommand)
}

// healthFilter matches the second argument of consul-template's function service.
var healthFilter = regexp.MustCompile(`^((any|passing|warning|critical|maintenance)(, *|$))+$`)

func (t *templateServices) follow(name string, catalog *services.Catalog) {
	key, end := services.Range(name)
	failed := false
	_ = view.Follow(t.ctx, t.session.Store, view.Options{
		Key: key, End: end, Timeout: t.session.Timeout,
		Failed: func(err error) error {
			if kvstore.Denied(err) && !failed { // sync reports outages itself
				failed = true
				t.logf("The service %s cannot be read: %s. Its last known instances stay.",
					name, status.Convert(err).Message())
			}
			return nil
		},
		Apply: func(u view.Update) error {
			if catalog.Apply(u) {
				failed = false
				t.changed()
			}
			return nil
		},
	})
}
