package watch

import (
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// positions returns the revisions of the progress messages that a stream has ready, by watcher.
func positions(t *testing.T, s *Stream) map[int64][]state.Revision {
	t.Helper()
	all := map[int64][]state.Revision{}
	for m, ok := next(t, s); ok; m, ok = next(t, s) {
		if m.Progress() {
			all[m.ID] = append(all[m.ID], m.Revision)
		}
	}
	return all
}

func TestStream_ReportsProgressAfterACompaction(t *testing.T) {
	s := newStore(t, Options{})
	s.apply(put("other", "v"), compact(2)) // without watchers
	stream := s.hub.Open()
	defer stream.Close()
	const idle, busy, plain, future = 1, 2, 3, 4
	for _, r := range []Request{
		{ID: idle, Span: state.Span{Key: []byte("idle")}, Progress: true},
		{ID: busy, Span: state.Span{Key: []byte("busy")}, Progress: true},
		{ID: plain, Span: state.Span{Key: []byte("idle")}},
		{ID: future, Span: state.Span{Key: []byte("idle")}, Progress: true, From: 100},
	} {
		want(t, stream.Watch(t.Context(), r))
	}
	s.apply(put("busy", "v"), put("other", "v"))
	if got := positions(t, stream); len(got) != 0 {
		t.Errorf("before the compaction: %v", got)
	}

	s.apply(compact(4))
	got := positions(t, stream)
	for _, id := range []int64{idle, busy} {
		if len(got) != 2 || len(got[id]) != 1 || got[id][0] != 4 {
			t.Errorf("watcher %d has not reached the compacted revision alone and once: %v", id, got)
		}
	}
	s.apply(put("other", "v"))
	if got := positions(t, stream); len(got) != 0 {
		t.Errorf("after a later write: %v", got)
	}
}

func TestStream_ForgetsTheReportsOfCanceledWatchers(t *testing.T) {
	stream := newStore(t, Options{}).hub.Open()
	defer stream.Close()
	for id := int64(1); id <= 1000; id++ {
		want(t, stream.Watch(t.Context(), Request{ID: id, Span: state.Span{Key: []byte("k")}, Progress: true}))
		want(t, stream.Cancel(t.Context(), id))
		positions(t, stream)
	}
	if n := len(stream.progress.reports); n > 10 {
		t.Errorf("%d reports remain", n)
	}
}
