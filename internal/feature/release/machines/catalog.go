package machines

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// A catalog holds the instances of several scopes, by their root.
type catalog map[string]*services.Catalog

// apply applies an update of the view of a scope.
func (c catalog) apply(s scope, u view.Update) {
	if u.Reset {
		maps.DeleteFunc(c, func(root string, _ *services.Catalog) bool { return s.contains(root + Service + "/") })
	}
	for _, e := range u.Events {
		root := rootOf(string(e.Kv.Key))
		if c[root] == nil {
			c[root] = new(services.Catalog)
			c[root].Apply(view.ResetTo(nil, 0))
		}
		moved := &mvccpb.KeyValue{
			Key: append([]byte(services.Prefix), e.Kv.Key[len(root):]...), Value: e.Kv.Value,
			Lease: e.Kv.Lease, CreateRevision: e.Kv.CreateRevision, ModRevision: e.Kv.ModRevision,
		}
		c[root].Apply(view.Update{Revision: u.Revision, Events: []*mvccpb.Event{{Type: e.Type, Kv: moved}}})
	}
}

// roots returns the roots in order, which puts those of the private copies first.
func (c catalog) roots() []string { return slices.Sorted(maps.Keys(c)) }

// machines returns each report once (MA3). The status of a live machine without an error is Behind.
func (c catalog) machines() (all []Machine) {
	listed := map[string]bool{}
	for _, root := range c.roots() {
		instances := c[root].Service(Service).Instances
		for _, in := range instances {
			r, ok := reportOf(in)
			if !ok {
				continue
			}
			r.Shared = hasTwin(instances, in.ID)
			m := Machine{Report: r, ID: in.ID, Status: statusOf(in), Writer: c[root].Writer(Service, in.ID)}
			m.root, m.drainedError = root, in.Failing
			isMisplaced := root != services.Prefix && root != Root+r.Folder()
			if !isMisplaced && !listed[m.identity()] {
				all, listed[m.identity()] = append(all, m), true
			}
		}
	}
	return all
}

// hasTwin reports whether sorted instances contain a live mark for a report.
func hasTwin(instances []services.Instance, id string) bool {
	byID := func(in services.Instance, id string) int { return strings.Compare(in.ID, id) }
	i, found := slices.BinarySearchFunc(instances, id+twinSuffix, byID)
	return found && instances[i].Status == services.Passing
}

func statusOf(in services.Instance) Status {
	switch in.Status {
	case services.Drained:
		return Drained
	case services.Failing:
		return Failed
	case services.Silent:
		return Silent
	}
	return Behind
}

// Decode returns the reports that some keys contain, each once.
func Decode(kvs []*mvccpb.KeyValue) (all []Report) {
	c := catalog{}
	c.apply(scope{}, view.ResetTo(kvs, 0))
	for _, m := range c.machines() {
		all = append(all, m.Report)
	}
	return all
}

// DecodeFailed returns the reports of Decode that have an error. It decodes only the keys of those that may have one.
func DecodeFailed(kvs []*mvccpb.KeyValue) []Report {
	idOf := func(kv *mvccpb.KeyValue) []byte { return kv.Key[bytes.LastIndexByte(kv.Key, '/')+1:] }
	suspects := map[string]bool{}
	for _, kv := range kvs {
		if services.MayBeFailing(kv.Value) {
			id := string(idOf(kv))
			suspects[id], suspects[id+twinSuffix] = true, true
		}
	}
	kvs = slices.DeleteFunc(slices.Clone(kvs), func(kv *mvccpb.KeyValue) bool { return !suspects[string(idOf(kv))] })
	return slices.DeleteFunc(Decode(kvs), func(r Report) bool { return r.Error == "" })
}
