package machines

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/services"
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

	// Explanation is set only by List.
	Explanation string `json:"explanation,omitempty" doc:"The error for display, which also says if the change is installed."`

	Writer services.Writer `json:"-"`

	caughtUp     bool   // Seen includes all changes of its keys
	root         string // of the copy that was read
	drainedError string // the error of a drained machine, which only Explanation shows
}

// Listing is the reports at a revision, sorted by machine and target.
type Listing struct {
	Revision int64     `json:"revision"`
	Machines []Machine `json:"machines"`
}

// identity is the same for both copies of a report. Machines of different teams may have the same ID.
func (m Machine) identity() string { return m.ID + " " + m.Folder() }

// List returns the machines that follow any key with a prefix.
func (c Client) List(ctx context.Context, prefix string) (Listing, error) {
	reports, revision, err := c.read(ctx, prefix)
	if err != nil {
		return Listing{}, err
	}
	all, err := c.comparer().machines(ctx, reports, prefix, revision)
	alignRevisions(all)
	for i, m := range all {
		all[i].Explanation = m.Explain()
	}
	c.explainDrained(ctx, reports, all)
	return Listing{Revision: revision, Machines: all}, err
}

// explainDrained says what the status Drained would hide: that a machine has failed, or that its heartbeats have stopped.
func (c Client) explainDrained(ctx context.Context, reports catalog, all []Machine) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	checks := 0
	for i, m := range all {
		if m.Status != Drained {
			continue
		}
		var problems []string
		isAlive, isKnown := false, false
		if checks++; checks <= deadChecksMax {
			isRenewed, err := reports[m.root].IsRenewed(ctx, c.Store, Service, m.ID, deadGrace)
			isAlive, isKnown = isRenewed, err == nil
		}
		switch {
		case !isKnown:
			problems = append(problems, "its heartbeats were not checked")
		case !isAlive:
			problems = append(problems, "its heartbeats have stopped")
		}
		if m.Error = m.drainedError; m.Error != "" {
			problems = append(problems, m.Explain())
		}
		all[i].Explanation = strings.Join(problems, "; ")
	}
}

// alignRevisions gives current machines with the same keys the lowest of their revisions. A machine that starts
// reports the revision of the whole store, so equal files would otherwise appear to differ.
func alignRevisions(all []Machine) {
	groups := map[string][]*Machine{}
	for i, m := range all {
		if m.Status == Current {
			keys := fmt.Sprintf("%q", m.Prefixes)
			groups[keys] = append(groups[keys], &all[i])
		}
	}
	for _, group := range groups {
		lowest := slices.MinFunc(group, func(a, b *Machine) int { return cmp.Compare(a.Revision, b.Revision) }).Revision
		for _, m := range group {
			m.Revision = lowest
		}
	}
}

// A tip is the state of the keys with one prefix.
type tip struct {
	revision int64 // the revision at which the keys were read
	newest   int64 // the highest modification revision
	count    int64
	denied   bool
}

// A comparer compares reports with the store (MA1). It reads the tip of each prefix once.
type comparer struct {
	store   kvstore.Store
	timeout time.Duration
	tips    map[tipKey]tip
}

// A tipKey is a prefix, and whether a machine ignores the private copies among its keys.
type tipKey struct {
	prefix    string
	protected bool
}

func (c Client) comparer() *comparer { return &comparer{c.Store, c.Timeout, map[tipKey]tip{}} }

// machines returns the reports of a catalog that concern a prefix. revision is that of the catalog.
func (c *comparer) machines(ctx context.Context, reports catalog, prefix string, revision int64) ([]Machine, error) {
	all := []Machine{}
	for _, m := range reports.machines() {
		r := m.Report
		if !slices.ContainsFunc(r.Prefixes, func(p string) bool { return overlap(p, prefix) }) {
			continue
		}
		t, err := c.tipOf(ctx, r)
		if err != nil {
			return nil, err
		}
		if t.denied {
			m.Report = r.Redacted()
			r.Error = m.drainedError
			m.drainedError = r.Redacted().Error
		}
		// If no key is newer than Seen, only deletions are possible, and they change the count. That needs no
		// history, which may be compacted. A Seen above the store's revision is from before a restore.
		validReport := !t.denied && r.Seen > 0 && r.Seen <= revision
		sameKeys := r.Seen >= t.newest && r.Keys == t.count
		m.caughtUp = validReport && (r.Seen >= t.revision || sameKeys)
		switch {
		case m.Status != Behind:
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

func (c *comparer) tipOf(ctx context.Context, r Report) (sum tip, err error) {
	for _, prefix := range r.Prefixes {
		k := tipKey{prefix, r.protected}
		t, known := c.tips[k]
		if !known {
			if t, err = c.read(ctx, k); err != nil {
				return sum, err
			}
			c.tips[k] = t
		}
		sum = tip{max(sum.revision, t.revision), max(sum.newest, t.newest), sum.count + t.count, sum.denied || t.denied}
	}
	return sum, nil
}

// read returns the tip of a prefix, without the keys of reports.
func (c *comparer) read(ctx context.Context, k tipKey) (t tip, err error) {
	newest := func(key, end string) txn.Op {
		return txn.Range(&pb.RangeRequest{
			Key: []byte(key), RangeEnd: []byte(end), KeysOnly: true, Limit: 1,
			SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND,
		})
	}
	ignored := []scope{sharedScope}
	if k.protected {
		ignored = []scope{treeScope(""), sharedScope}
	}
	var ranges []txn.Op
	key, end := view.Prefix(k.prefix)
	for _, s := range ignored {
		if strings.HasPrefix(s.key, k.prefix) {
			ranges, key = append(ranges, newest(key, s.key)), s.end
		}
	}
	ranges = append(ranges, newest(key, end))
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	results, revision, err := txn.Read(ctx, c.store, ranges...)
	if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return tip{denied: true}, nil
	}
	t.revision = revision
	for _, r := range results {
		t.newest, t.count = max(t.newest, txn.First(r).GetModRevision()), t.count+r.Count
	}
	return t, err
}
