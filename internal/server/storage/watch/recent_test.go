package watch

import (
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/ring"
)

func TestDropRecent_FreesEventsThatWatchersStillReceive(t *testing.T) {
	const puts, newer = 1000, 10
	s := newStore(t, Options{})
	want(t, s.hub.Open().Watch(t.Context(), everything(0))) // without a watcher, the hub keeps no events
	s.apply(slices.Repeat([][]byte{put("k", "v")}, puts)...)
	r := &s.hub.mu.recent
	if held := r.runs.Len(); held != puts {
		t.Fatalf("%d revisions are held after a burst", held)
	}
	for range 10 { // each call halves the ring
		s.hub.DropRecent(s.hub.Head() - newer)
	}
	if held := r.runs.Len(); held != newer || r.runs.Cap() != ring.CapMin {
		t.Errorf("%d revisions are held in a ring of %d", held, r.runs.Cap())
	}

	for _, from := range []state.Revision{2, s.hub.Head() - newer, s.hub.Head() - newer + 1} {
		stream := s.hub.Open()
		want(t, stream.Watch(t.Context(), everything(from)))
		expected := from
		for m, ok := next(t, stream); ok; m, ok = next(t, stream) {
			for _, e := range m.Events {
				if e.Revision != expected {
					t.Fatalf("received revision %d, want %d", e.Revision, expected)
				}
				expected++
			}
		}
		if expected != s.hub.Head()+1 {
			t.Errorf("a watcher from revision %d stopped before %d", from, expected)
		}
	}
}
