package services

import (
	"sync"
	"sync/atomic"
	"testing"
)

func TestResponses_AreEncodedOncePerListAndVariant(t *testing.T) {
	var c responses
	var builds atomic.Int32
	web, newer, db := &Service{Name: "web"}, &Service{Name: "web"}, &Service{Name: "db"}
	for i, tt := range []struct {
		services []*Service
		stale    bool
		tags     []string
		builds   int32
	}{
		{services: []*Service{web}, builds: 1},
		{services: []*Service{db, web}, builds: 1}, // for a user with more permissions
		{services: []*Service{web}, tags: []string{"a", "b"}, builds: 1},
		{services: []*Service{web}, tags: []string{"a b"}, builds: 1},
		{services: []*Service{web}, builds: 0},
		{services: []*Service{web}, stale: true, builds: 1},
		{services: []*Service{newer}, stale: true, builds: 1}, // a restore reuses revisions
	} {
		l := listing{services: tt.services, shared: true, Freshness: Freshness{Stale: tt.stale}}
		var watchers sync.WaitGroup
		for range 20 {
			watchers.Go(func() {
				if r := c.get(l, func() any { return builds.Add(1) }, tt.tags); string(r.Body) != "1\n" {
					t.Errorf("request %d: %q", i, r.Body)
				}
			})
		}
		if watchers.Wait(); builds.Swap(0) != tt.builds {
			t.Errorf("request %d is not encoded %d times", i, tt.builds)
		}
	}
}
