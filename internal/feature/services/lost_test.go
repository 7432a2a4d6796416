package services

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
)

func TestCatalog_KeepsTheInstancesOfALostStoreUntilTheirHeartbeatsAreOverdue(t *testing.T) {
	// keys returns the keys of passing instances. Their TTL is 10 s, but that of c is a minute, and l is a leader.
	keys := func(ids string, lease int64) (kvs []*mvccpb.KeyValue) {
		for _, id := range ids {
			r := record{Addr: "10.0.0.1:80", TTL: 10, Lease: lease, Leader: id == 'l'}
			if id == 'c' {
				r.TTL = 60
			}
			for _, k := range []kind{recordKey, endpointKey} {
				kvs = append(kvs, &mvccpb.KeyValue{Key: []byte(keyOf(k, "db", string(id))), Value: encode(r), Lease: lease})
			}
		}
		return kvs
	}
	replacement := func(kvs []*mvccpb.KeyValue) view.Update {
		u := view.ResetTo(kvs, 1)
		u.Replaced = true
		return u
	}
	type step struct {
		after  time.Duration
		update view.Update
		routed string
	}
	empty, probe := step{0, replacement(nil), "abc"}, view.Update{Revision: 2}
	heartbeat := view.Update{Revision: 2, Events: view.ResetTo(keys("a", 2), 2).Events}
	for name, steps := range map[string][]step{
		"a returns":               {empty, {0, heartbeat, "abc"}, {39 * time.Second, probe, "abc"}, {time.Second, probe, "ac"}, {time.Minute, probe, "a"}},
		"a is first":              {{0, replacement(keys("a", 2)), "abc"}, {time.Hour, probe, "a"}},
		"another outage":          {empty, {time.Hour, view.ResetTo(nil, 1), "abc"}, {time.Second, probe, "abc"}, {time.Hour, probe, ""}},
		"the store returns":       {empty, {0, replacement(keys("abc", 1)), "abc"}, {time.Hour, probe, "abc"}},
		"a restore":               {{0, replacement(keys("a", 1)), "a"}},
		"deletions in an outage":  {{0, view.ResetTo(nil, 20), ""}},
		"the permission has gone": {empty, {0, view.ResetTo(nil, 0), ""}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c Catalog
			c.Apply(view.ResetTo(keys("abcl", 1), 10))
			before := "abcl"
			for i, s := range steps {
				time.Sleep(s.after)
				changed, routed := c.Apply(s.update), ""
				for _, in := range c.Service("db").Routed {
					routed += in.ID
				}
				if routed != s.routed || (routed != before && !changed) {
					t.Errorf("%s, step %d: %q are routed, want %q; changed: %v", name, i, routed, s.routed, changed)
				}
				if stored, _ := c.stored("db", "b"); stored.record != nil && name != "the store returns" {
					t.Errorf("%s, step %d: a heartbeat would renew the leases of the earlier store", name, i)
				}
				before = routed
			}
		})
	}
}

func TestCatalog_EndsLongPollsWhenALostInstanceExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Catalog
		c.Apply(view.ResetTo([]*mvccpb.KeyValue{foreignPair("web/a", 5)}, 10))
		c.Apply(view.Update{Revision: 1, Reset: true, Replaced: true})
		time.AfterFunc(time.Minute, func() { c.Apply(view.Update{Revision: 1}) })
		c.awaitChange(t.Context(), "", 1)
		if all, _ := c.Services(); len(all) != 0 {
			t.Errorf("the poll has ended with %d services", len(all))
		}
	})
}
