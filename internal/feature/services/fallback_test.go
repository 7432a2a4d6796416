package services

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
)

func TestFallback_OmitsInstancesThatAnotherHasOutlived(t *testing.T) {
	pair := func(k kind, id, failing string) *mvccpb.KeyValue {
		value := encode(record{Addr: "10.0.0.1:80", TTL: 30, Lease: 1, Failing: failing})
		return &mvccpb.KeyValue{Key: []byte(keyOf(k, "db", id)), Value: value, Lease: 1}
	}
	remove := func(k kind, id string) *mvccpb.Event { return &mvccpb.Event{Type: mvccpb.DELETE, Kv: pair(k, id, "")} }
	expires := []*mvccpb.Event{remove(endpointKey, "b")}
	fails := []*mvccpb.Event{{Kv: pair(recordKey, "b", "down")}, expires[0]}
	for name, tt := range map[string]struct {
		after  time.Duration // since a has expired
		events []*mvccpb.Event
		want   string
	}{
		"b expires within its TTL": {30 * time.Second, expires, "ab"},
		"b expires later":          {time.Minute, expires, "b"},
		"b fails at the same time": {time.Second, fails, "a"},
		"b fails later":            {10 * time.Second, fails, ""},
		"b deregisters later":      {time.Minute, []*mvccpb.Event{expires[0], remove(recordKey, "b")}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c Catalog
			c.Apply(view.ResetTo([]*mvccpb.KeyValue{
				pair(recordKey, "a", ""), pair(recordKey, "b", ""), pair(endpointKey, "a", ""), pair(endpointKey, "b", ""),
			}, 1))
			c.Apply(view.Update{Revision: 2, Events: []*mvccpb.Event{remove(endpointKey, "a")}})
			time.Sleep(tt.after)
			c.Apply(view.Update{Revision: 3, Events: tt.events})

			s, passing := c.Service("db"), ""
			for _, in := range s.Instances {
				if consulCheckOf(s, &in).Status == consulPassing {
					passing += in.ID
				}
			}
			if passing != tt.want || len(s.Routed) != len(tt.want) {
				t.Errorf("%s: %q pass for Consul and %d are routed, want %q", name, passing, len(s.Routed), tt.want)
			}

			c.Apply(view.ResetTo([]*mvccpb.KeyValue{pair(recordKey, "a", ""), pair(recordKey, "c", "down")}, 4))
			if routed := c.Service("db").routes("a"); routed != strings.Contains(tt.want, "a") {
				t.Errorf("%s: after reading the keys again, a is routed: %v", name, routed)
			}
		})
	}
}
