package services

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
)

func TestResponses_AreEncodedOncePerListAndVariant(t *testing.T) {
	synctest.Test(t, testResponses) // so that none expires
}

func testResponses(t *testing.T) {
	m := &Module{responses: longpoll.NewResults[encodedListing]()}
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
		l := listing{services: tt.services, Freshness: Freshness{Stale: tt.stale}}
		var watchers sync.WaitGroup
		for range 20 {
			watchers.Go(func() {
				r, err := m.respond(t.Context(), l, func() any { return builds.Add(1) }, tt.tags)
				if err != nil || string(r.Body) != "1\n" {
					t.Errorf("request %d: %q, %v", i, r.Body, err)
				}
			})
		}
		watchers.Wait()
		if builds.Swap(0) != tt.builds {
			t.Errorf("request %d is not encoded %d times", i, tt.builds)
		}
	}
}
