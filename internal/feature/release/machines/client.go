package machines

import (
	"context"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// A Client reads and drains the reports that its user may read.
type Client struct {
	Store   kvstore.Store
	Timeout time.Duration // limits each request

	// Folders returns candidates for the folders whose reports the user may read. It is called only if the user may not
	// read all reports that a request concerns.
	Folders func(context.Context) ([]string, error)

	// MayRead, if not nil, returns false if the user certainly may not read all keys with a prefix. Such scopes are not
	// tried, because the audit log records each denial.
	MayRead func(ctx context.Context, prefix string) bool
}

// CheckAccess returns a denial if the user may read no reports that concern a prefix.
func (c Client) CheckAccess(ctx context.Context, prefix string) error {
	_, err := c.scopes(ctx, prefix)
	return err
}

// scopes returns the disjoint, readable scopes whose reports may concern a prefix. There is at least one.
func (c Client) scopes(ctx context.Context, prefix string) ([]scope, error) {
	var enclosing []string
	for folder := AsFolder(prefix); folder != ""; folder = parent(folder) {
		enclosing = append(enclosing, folder)
	}
	readable, err := c.addReadable(ctx, nil, append(scopesOf(append(enclosing, "")), sharedScope))
	if err != nil || covers(readable, treeScope(prefix)) {
		return readable, err
	}

	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	inner, err := c.Folders(limited)
	if err != nil {
		return nil, err
	}
	inner = slices.DeleteFunc(inner, func(folder string) bool { return !overlap(folder, prefix) })
	readable, err = c.addReadable(ctx, readable, scopesOf(inner))
	if err == nil && len(readable) == 0 {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return readable, err
}

// scopesOf returns the scopes of some folders, each before those that it covers.
func scopesOf(folders []string) (all []scope) {
	for _, folder := range slices.Compact(slices.Sorted(slices.Values(folders))) {
		all = append(all, treeScope(folder), folderScope(folder))
	}
	return all
}

func covers(scopes []scope, inner scope) bool {
	return slices.ContainsFunc(scopes, func(s scope) bool { return s.key <= inner.key && inner.end <= s.end })
}

// addReadable appends the candidates that the user may read, unless they are covered already.
func (c Client) addReadable(ctx context.Context, readable, candidates []scope) ([]scope, error) {
	for _, s := range candidates {
		if covers(readable, s) || (c.MayRead != nil && !c.MayRead(ctx, s.innerPrefix())) {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, c.Timeout)
		_, err := c.Store.KV.Range(limited, &pb.RangeRequest{Key: []byte(s.key), RangeEnd: []byte(s.end), CountOnly: true})
		cancel()
		if err == nil {
			readable = append(readable, s)
		} else if !isDenial(err) {
			return nil, err
		}
	}
	return readable, nil
}

// read returns the readable reports that may concern a prefix, and the revision of the last read.
func (c Client) read(ctx context.Context, prefix string) (all catalog, revision int64, err error) {
	scopes, err := c.scopes(ctx, prefix)
	if err != nil {
		return nil, 0, err
	}
	all = catalog{}
	for _, s := range scopes {
		kvs, header, err := view.Read(ctx, c.Store, s.key, s.end, c.Timeout)
		if err != nil {
			return nil, 0, err
		}
		revision = header.Revision
		all.apply(s, view.ResetTo(kvs, revision))
	}
	return all, revision, nil
}

// Drain applies a request to the copies of a report that the user may change. A shared copy also requires the
// permission to read the machine's keys, because its grant does not distinguish teams.
func (c Client) Drain(ctx context.Context, d services.Drain) (result services.Result, err error) {
	all, _, err := c.read(ctx, "")
	if err != nil {
		return result, err
	}
	changed := false
	for _, d.Root = range all.roots() {
		instances := all[d.Root].Service(Service).Instances
		i := slices.IndexFunc(instances, func(in services.Instance) bool { return in.ID == d.ID })
		if i < 0 {
			continue
		}
		switch r, err := c.drainCopy(ctx, d, instances[i]); {
		case err == nil:
			result, changed = r, true
		case !changed || !isDenial(err):
			return r, err
		}
	}
	if !changed {
		return result, kvstore.Errorf(http.StatusNotFound, "the service %s has no instance %.70s", Service, d.ID)
	}
	return result, nil
}

func (c Client) drainCopy(ctx context.Context, d services.Drain, in services.Instance) (services.Result, error) {
	if d.Root != services.Prefix {
		result, err := d.Apply(ctx, c.Store)
		result.Revision = 0 // the catalog of services need not wait for it
		return result, err
	}
	report, _ := reportOf(in) // a drain mark alone has no prefixes
	t, err := c.comparer().tipOf(ctx, report)
	if err == nil && t.denied {
		err = rpctypes.ErrGRPCPermissionDenied
	}
	if err != nil {
		return services.Result{}, err
	}
	return d.Apply(ctx, c.Store)
}
