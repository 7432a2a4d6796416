package services

import (
	"context"
	"log/slog"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func foreignPair(key string, revision int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(Prefix + key), Value: []byte(`{"Addr":"10.0.0.1:80"}`), ModRevision: revision}
}

func TestCatalog_EndsLongPollsOnlyForChanges(t *testing.T) {
	web, db := foreignPair("web/a", 5), foreignPair("db/a", 6)
	other := &mvccpb.Event{Kv: foreignPair("web-2/a", 11)}
	deletion := &mvccpb.Event{Type: mvccpb.DELETE, Kv: foreignPair("web/a", 11)}
	for name, tt := range map[string]struct {
		update view.Update
		ends   bool
	}{
		"progress":               {view.Update{Revision: 20}, false},
		"another service":        {view.Update{Revision: 11, Events: []*mvccpb.Event{other}}, false},
		"same keys read again":   {view.ResetTo([]*mvccpb.KeyValue{db, web}, 20), false},
		"last instance deleted":  {view.Update{Revision: 11, Events: []*mvccpb.Event{deletion}}, true},
		"deletion in an outage":  {view.ResetTo([]*mvccpb.KeyValue{db}, 20), true},
		"restore to revision 4":  {view.ResetTo([]*mvccpb.KeyValue{foreignPair("web/b", 3)}, 4), true},
		"restore to revision 10": {view.ResetTo([]*mvccpb.KeyValue{foreignPair("web/b", 3)}, 10), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c Catalog
			c.Apply(view.ResetTo([]*mvccpb.KeyValue{db, web}, 10))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			time.AfterFunc(time.Second, func() { c.Apply(tt.update) })
			c.awaitChange(ctx, "web", c.Service("web").Revision)
			if ended := ctx.Err() == nil; ended != tt.ends || len(c.waiting) > 0 {
				t.Errorf("%s: the poll has ended: %v; waiting: %v", name, ended, c.waiting)
			}
		})
	}
}

func TestPolicy_CoversOnlyWholeRanges(t *testing.T) {
	var p policy
	for _, r := range [][2]string{{"a", "c"}, {"b", "bb"}, {"c", "e"}, {"f", "\x00"}} {
		p.readable = append(p.readable, &authpb.Permission{Key: []byte(r[0]), RangeEnd: []byte(r[1])})
	}
	for r, want := range map[[2]string]bool{{"a", "e"}: true, {"g", "z"}: true, {"d", "g"}: false, {"0", "b"}: false} {
		if p.covers(r[0], r[1]) != want {
			t.Errorf("covers(%q) is not %v", r, want)
		}
	}
}

// FuzzCatalog checks that no stored value yields an address that could break out of a configuration file.
func FuzzCatalog(f *testing.F) {
	f.Add("web/a", `{"Addr":"a;b:80"}`)
	f.Add("web/a", `{"host":"fd00::1","port":80}`)
	f.Add("web.state/a", `{"addr":"[fe80::1%a b]:80","heartbeat_ttl":5}`)
	f.Add("web.drained/a", `{"drained":"2026-01-01T00:00:00Z"}`)
	safe := regexp.MustCompile(`^[-\w.:\[\]]*$`)
	f.Fuzz(func(t *testing.T, key, value string) {
		var c Catalog
		c.Apply(view.ResetTo([]*mvccpb.KeyValue{{Key: []byte(Prefix + key), Value: []byte(value), Lease: 1}}, 1))
		all, _ := c.Services()
		for _, s := range all {
			if in := s.Instances[0]; !safe.MatchString(in.Addr) || !IsLabel(s.Name) || len(encode(in)) == 0 {
				t.Errorf("%s: %+v", s.Name, in)
			}
		}
		if err := checkText("note", Line(value)); err != nil {
			t.Error(err)
		}
	})
}

func TestLongPoll_EndsWhenTheCatalogBecomesStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(route.Host{Metrics: new(metric.Registry), Logger: slog.New(slog.DiscardHandler)})
		_ = m.apply(view.ResetTo(nil, 5))
		for _, want := range []time.Duration{time.Second, time.Minute} { // a poll of a stale catalog waits as usual
			time.AfterFunc(time.Second, func() { _ = m.failed(t.Context())(context.DeadlineExceeded) })
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			began := time.Now()
			m.catalog.awaitChange(ctx, "web", 5)
			cancel()
			if took := time.Since(began); took != want {
				t.Errorf("the poll took %v, want %v", took, want)
			}
		}
	})
}
