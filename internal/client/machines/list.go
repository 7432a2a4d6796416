package machines

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/grant"
	"github.com/kvorum/kvorum/internal/client/kv"
	"github.com/kvorum/kvorum/internal/client/services"
	"github.com/kvorum/kvorum/internal/client/view"
)

// Status summarizes a report.
type Status string

// The statuses of a report.
const (
	Current Status = "current"
	Behind  Status = "behind"  // its keys have changed since
	Failed  Status = "failed"  // a template, the check or the reload has failed
	Silent  Status = "silent"  // its heartbeats have stopped
	Drained Status = "drained" // an operator has drained its instance, so Wait ignores it
	Unknown Status = "unknown" // the reader lacks the permission to compare it with its keys
)

// Machine is a report with its status.
type Machine struct {
	Report
	ID     string `json:"id"`
	Status Status `json:"status" enum:"current,behind,failed,silent,drained,unknown"`

	caughtUp bool // Seen includes all changes of its keys
}

// Listing is the reports at a revision, sorted by machine and target.
type Listing struct {
	Revision int64     `json:"revision"`
	Machines []Machine `json:"machines"`
}

// List returns the machines that follow any key with a prefix. The timeout applies to each request.
func List(ctx context.Context, store coord.Store, prefix string, timeout time.Duration) (Listing, error) {
	key, end := services.Range(Service)
	kvs, header, err := view.Read(ctx, store, key, end, timeout)
	if err != nil {
		return Listing{}, err
	}
	var catalog services.Catalog
	catalog.Apply(view.ResetTo(kvs, header.Revision))
	c := comparer{store: store, timeout: timeout, tips: map[string]tip{}}
	all, err := c.machines(ctx, &catalog, prefix, header.Revision)
	return Listing{Revision: header.Revision, Machines: all}, err
}

// A tip is the state of the keys with one prefix.
type tip struct {
	revision int64 // at which it was read
	newest   int64 // the highest modification revision
	count    int64
	denied   bool
}

// A comparer compares reports with the store (M1). It reads the tip of each prefix once.
type comparer struct {
	store   coord.Store
	timeout time.Duration
	tips    map[string]tip
}

// machines returns the reports of a catalog that concern a prefix. revision is that of the catalog.
func (c *comparer) machines(
	ctx context.Context, catalog *services.Catalog, prefix string, revision int64,
) ([]Machine, error) {
	overlaps := func(p string) bool { return strings.HasPrefix(p, prefix) || strings.HasPrefix(prefix, p) }
	all := []Machine{}
	for _, in := range catalog.Service(Service).Instances {
		r, ok := reportOf(in)
		if !ok || !slices.ContainsFunc(r.Prefixes, overlaps) {
			continue
		}
		t, err := c.tipOfAll(ctx, r.Prefixes)
		if err != nil {
			return nil, err
		}
		m := Machine{Report: r, ID: in.ID, Status: Behind}
		// If no key is newer than Seen, only deletions are possible, and they change the count. That needs no
		// history, which may be compacted. A Seen above the store's revision is from before a restore.
		m.caughtUp = !t.denied && r.Seen > 0 && r.Seen <= revision &&
			(r.Seen >= t.revision || r.Seen >= t.newest && r.Keys == t.count)
		switch {
		case in.Status == services.Drained:
			m.Status = Drained
		case in.Status == services.Failing:
			m.Status = Failed
		case in.Status == services.Silent:
			m.Status = Silent
		case t.denied:
			m.Status = Unknown
		case m.caughtUp:
			m.Status = Current
		}
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b Machine) int {
		return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Target, b.Target))
	})
	return all, nil
}

func (c *comparer) tipOfAll(ctx context.Context, prefixes []string) (sum tip, err error) {
	for _, prefix := range prefixes {
		t, known := c.tips[prefix]
		if !known {
			if t, err = c.read(ctx, prefix); err != nil {
				return sum, err
			}
			c.tips[prefix] = t
		}
		sum = tip{max(sum.revision, t.revision), max(sum.newest, t.newest), sum.count + t.count, sum.denied || t.denied}
	}
	return sum, nil
}

// read returns the tip of a prefix, without the keys of reports.
func (c *comparer) read(ctx context.Context, prefix string) (t tip, err error) {
	newest := func(key, end string) kv.Op {
		return kv.Range(&pb.RangeRequest{
			Key: []byte(key), RangeEnd: []byte(end), KeysOnly: true, Limit: 1,
			SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND,
		})
	}
	key, end := view.Prefix(prefix)
	ranges := []kv.Op{newest(key, end)}
	if from, to := services.Range(Service); strings.HasPrefix(from, prefix) {
		ranges = []kv.Op{newest(key, from), newest(to, end)}
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	results, revision, err := kv.Read(ctx, c.store, ranges...)
	if coord.Is(err, rpctypes.ErrPermissionDenied) {
		return tip{denied: true}, nil
	}
	t.revision = revision
	for _, r := range results {
		t.newest, t.count = max(t.newest, kv.First(r).GetModRevision()), t.count+r.Count
	}
	return t, err
}

// Module is a coord.Module that serves the list.
type Module struct{}

// Run returns at once: there is no background work.
func (Module) Run(context.Context) {}

// Routes returns the route of the list.
func (Module) Routes() []coord.Route {
	const timeout = 7 * time.Second
	return []coord.Route{{
		Pattern: "GET /api/v1/machines", Name: "listMachines", Tag: "services",
		Summary:    "List the machines that run sync with --report",
		Parameters: []coord.Parameter{coord.Text("prefix", "Only machines that follow a key with this prefix.")},
		Serve: func(r *coord.Request) (any, error) {
			return List(r.Context(), r.Store, r.Params.Get("prefix"), timeout)
		},
		Needs: func(*coord.Request) []grant.Grant {
			return []grant.Grant{{Permission: grant.Read, Subject: services.Subject(Service)}}
		},
		Returns: Listing{},
	}}
}
