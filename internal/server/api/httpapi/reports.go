package httpapi

import (
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	reportBytesMax = 32 << 20 // limit on the reports that one request for findings reads
	reportPageKeys = 16       // small, because any client with a grant can store large values among the reports
)

// unrestricted returns a reader of all keys.
func unrestricted(v *state.View) *reader {
	return &reader{view: v, spans: []state.Span{{End: []byte{0}}}}
}

// reports returns the reports of sync that the user may read, up to reportBytesMax.
func (r *reader) reports() (*[]machines.Report, error) { return r.decodeReports(machines.Decode) }

func (r *reader) decodeReports(decode func([]*mvccpb.KeyValue) []machines.Report) (*[]machines.Report, error) {
	var kvs []*mvccpb.KeyValue
	size := 0
	for _, prefix := range append([]string{machines.Root}, keyspace.ServicePrefixes(machines.Service)...) {
		for _, span := range r.spans {
			for rest, more := span.Below(prefix); more && size < reportBytesMax; {
				page, err := r.view.Range(&pb.RangeRequest{Key: rest.Key, RangeEnd: rest.End, Limit: reportPageKeys})
				if err != nil {
					return nil, err
				}
				for _, pair := range page.Pairs {
					kv := new(mvccpb.KeyValue)
					if err := proto.Unmarshal(pair, kv); err != nil {
						return nil, err
					}
					kvs, size = append(kvs, kv), size+len(pair)
					rest.Key = slices.Concat(kv.Key, []byte{0})
				}
				more = page.More
			}
		}
	}
	all := decode(kvs)
	return &all, nil
}

// countMachines counts the machines that have a report which matches. A machine may have several.
func countMachines(reports []machines.Report, matches func(machines.Report) bool) int {
	names := map[string]bool{}
	for _, r := range reports {
		if matches(r) {
			names[r.Machine] = true
		}
	}
	return len(names)
}

// failedMachines counts the machines that report an error, for the metrics.
type failedMachines struct {
	view func() *state.View

	mu      sync.Mutex
	count   int
	counted time.Time
}

// failedMachinesAge limits how often scrapes read all reports.
const failedMachinesAge = 5 * time.Second

// value returns the last count if the reports cannot be read.
func (f *failedMachines) value() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.counted) > failedMachinesAge {
		reports, err := state.Newest(f.view(), func(v *state.View) (*[]machines.Report, error) {
			return unrestricted(v).decodeReports(machines.DecodeFailed)
		})
		if err == nil {
			f.count = countMachines(*reports, func(machines.Report) bool { return true })
		}
		f.counted = time.Now()
	}
	return float64(f.count)
}

func mayReadPrefixes(access state.Access, prefixes []string) bool {
	return !slices.ContainsFunc(prefixes, func(prefix string) bool {
		key, end := view.Prefix(prefix)
		return access.Read([]byte(key), []byte(end)) != nil
	})
}

// rejections returns the failures of the machines whose keys the user may read.
func rejections(reports []machines.Report, access state.Access) (all []health.Rejection) {
	for _, r := range reports {
		if r.Error != "" && mayReadPrefixes(access, r.Prefixes) {
			all = append(all, health.Rejection{Host: r.Machine, Target: r.Target, Error: r.Explain(), Broken: r.Broken})
		}
	}
	return all
}

// sharedNames returns the names that several processes use, among the machines whose keys the user may read.
func sharedNames(reports []machines.Report, access state.Access) (names []string) {
	for _, r := range reports {
		if r.Shared && mayReadPrefixes(access, r.Prefixes) {
			names = append(names, r.Machine)
		}
	}
	return names
}

// sharedReportRoles returns the roles that grant the shared reports to a user who may not read all reported folders.
// A grant on all services does not count, because DNS requires it.
func sharedReportRoles(v *state.View, reports []machines.Report) (roles []string) {
	var prefixes []string
	for _, r := range reports {
		prefixes = append(prefixes, r.Prefixes...)
	}
	prefixes = slices.Compact(slices.Sorted(slices.Values(prefixes)))
	key, end := services.Range(machines.Service)
	isShared := func(p state.Permission) bool {
		return services.Prefix < p.Range.From && p.Range.From <= key && end <= p.Range.To
	}
	users := v.Users()
	for _, user := range users.Users() {
		principal := state.Principal{User: user.Name, Revision: uint64(users.Revision())}
		for _, name := range user.Roles {
			role, _ := users.Role(name)
			isGranted := slices.ContainsFunc(role.Permissions, isShared) && !users.Suspended(user.Name)
			if isGranted && !mayReadPrefixes(v.Access(principal), prefixes) {
				roles = append(roles, name)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(roles)))
}
