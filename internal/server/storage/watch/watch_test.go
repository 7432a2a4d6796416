package watch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/leak"
)

func TestMain(m *testing.M) { leak.Main(m) }

func everything(from state.Revision) Request {
	return Request{Span: state.Span{Key: []byte{0}, End: []byte{0}}, From: from}
}

// next returns the next message, if there is one.
func next(t *testing.T, s *Stream) (Message, bool) {
	t.Helper()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	m, err := s.Next(ended)
	if err != nil && !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return m, err == nil
}

func TestIndex_MatchesLinearSearch(t *testing.T) {
	testenv.SingleGoroutine(t)
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 1))
	word := func() string { return string([]byte{'a' + byte(r.IntN(6)), 'a' + byte(r.IntN(6))}[:1+r.IntN(2)]) }
	var streams [20]*Stream
	for i := range streams {
		streams[i] = new(Stream)
	}
	x := newIndex()
	in := map[*subscription]bool{}
	for range 5000 {
		if r.IntN(3) > 0 {
			key, end := word(), ""
			switch r.IntN(4) {
			case 0:
				end = "\x00"
			case 1, 2:
				if end = word(); end <= key {
					end = ""
				}
			}
			in[x.add(streams[r.IntN(len(streams))], key, end)] = true
		} else {
			for gone := range in {
				x.remove(gone)
				delete(in, gone)
				break
			}
		}
		key := word()
		var want, got []string
		for sub := range in {
			if (state.Span{Key: []byte(sub.key), End: []byte(sub.end)}).Contains([]byte(key)) {
				want = append(want, fmt.Sprintf("%p", sub))
			}
		}
		for _, g := range x.find(nil, []byte(key)) {
			for _, sub := range g.subs {
				got = append(got, fmt.Sprintf("%p", sub))
			}
		}
		slices.Sort(want)
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Fatalf("%d subscriptions contain %s, want %d of %d", len(got), key, len(want), len(in))
		}
	}
}

// The queue for a client that does not read is bounded, and the client receives
// what was dropped from memory or from the table.
func TestStream_QueueIsBounded(t *testing.T) {
	testenv.SingleGoroutine(t)
	for _, recentBytes := range []int64{1, 64 << 20} {
		s := newStore(t, Options{RecentBytes: recentBytes})
		stream := s.hub.Open()
		want(t, stream.Watch(t.Context(), everything(0)))
		const puts, each = 20_000, 100
		for range puts / each {
			s.apply(slices.Repeat([][]byte{put("k", "v")}, each)...)
			if n := len(stream.mu.queue.deliveries); n > defaultLimits.queueEvents || stream.mu.queue.bytes > defaultLimits.queueBytes {
				t.Fatalf("%d events of %d bytes are queued", n, stream.mu.queue.bytes)
			}
		}
		last := state.Revision(1)
		for m, ok := next(t, stream); ok; m, ok = next(t, stream) {
			for _, e := range m.Events {
				if last++; e.Revision != last {
					t.Fatalf("received revision %d, want %d", e.Revision, last)
				}
			}
		}
		if last != puts+1 {
			t.Errorf("received up to %d of %d", last, puts+1)
		}
		stream.Close()
	}
}

// A watcher with a start revision in the future receives nothing before it, even
// if the state is replaced by a snapshot.
func TestStream_StartsAtFutureRevision(t *testing.T) {
	s := newStore(t, Options{})
	stream := s.hub.Open()
	defer stream.Close()
	want(t, stream.Watch(t.Context(), everything(6)))
	next(t, stream)
	for i := range 10 {
		if i == 2 {
			s.hub.Restore(s.machine.View().Revision)
		}
		s.apply(put("k", "v"))
		m, ok := next(t, stream)
		if revision := s.machine.View().Revision; ok != (revision >= 6) || ok && m.Events[0].Revision != revision {
			t.Errorf("at %d: %v, %+v", revision, ok, m)
		}
	}
}

// A watcher that is far behind receives no more history once its right has ended, and
// another watcher of the stream does not wait until it has caught up.
func TestStream_HistoryEndsWithRight(t *testing.T) {
	testenv.SingleGoroutine(t)
	s := newStore(t, Options{RecentBytes: 1})
	const puts = 2000
	for range puts {
		s.apply(put("k", strings.Repeat("v", 1000)))
	}
	stream := s.hub.Open()
	defer stream.Close()
	permitted := true
	stream.Permit(func(span state.Span) error {
		if string(span.Key) == "other" || permitted {
			return nil
		}
		return fault.PermissionRefused
	})
	want(t, stream.Watch(t.Context(), Request{Span: state.Span{Key: []byte("other")}}))
	want(t, stream.Watch(t.Context(), Request{Span: state.Span{Key: []byte("k")}, From: 2}))
	received := 0
	for received == 0 {
		m, _ := next(t, stream)
		received += len(m.Events)
	}
	permitted = false
	s.hub.Recheck()
	s.apply(put("other", "v"))
	var got []string
	for m, ok := next(t, stream); ok; m, ok = next(t, stream) {
		received += len(m.Events)
		switch {
		case m.Canceled:
			got = append(got, m.Reason)
		case len(m.Events) > 0 && string(m.Events[0].Key) == "other":
			got = append(got, "other")
		}
	}
	if !slices.Equal(got, []string{fault.PermissionRefused.Text, "other"}) || received > puts/2 {
		t.Errorf("received %q and %d of %d events", got, received, puts)
	}
}

// Watchers of one key share their events, except those with filters or previous
// pairs.
func TestStream_SharesEvents(t *testing.T) {
	s := newStore(t, Options{})
	stream := s.hub.Open()
	defer stream.Close()
	span := state.Span{Key: []byte("k")}
	for _, q := range []Request{
		{Span: span}, {Span: span}, {Span: span}, {Span: span, NoPut: true}, {Span: span}, {Span: span, From: 3},
		{Span: span}, {Span: span, Previous: true}, {Span: span}, {Span: state.Span{Key: []byte("other")}},
	} {
		want(t, stream.Watch(t.Context(), q))
	}
	for {
		if _, created := next(t, stream); !created {
			break
		}
	}
	s.apply(put("k", "1"), put("k", "2"), put("other", "1"))
	same := 0
	received := map[int64]int{}
	m, ok := next(t, stream)
	for ok {
		received[m.ID] = len(m.Events)
		if last := m.Events[len(m.Events)-1].Revision; m.Revision != last {
			t.Errorf("watcher %d is at %d, and its last event is %d", m.ID, m.Revision, last)
		}
		if m.Same {
			same++
		}
		var err error
		m, ok, err = stream.More()
		want(t, err)
	}
	if want := map[int64]int{0: 2, 1: 2, 2: 2, 4: 2, 5: 1, 6: 2, 7: 2, 8: 2, 9: 1}; !maps.Equal(received, want) {
		t.Errorf("events by watcher: %v, want %v", received, want)
	}
	if same != 2 { // equal watchers that follow each other
		t.Errorf("%d messages are shared", same)
	}
}

// A stream that reads old history pauses between two pieces while others write.
func TestStream_PausesForWriters(t *testing.T) {
	s := newStore(t, Options{PauseFactor: 1e9})
	s.hub.limits.pieceRevisions = 2
	stream := s.hub.Open()
	defer stream.Close()
	for range 20 {
		s.apply(put("k", "v"))
	}
	want(t, stream.Watch(t.Context(), everything(2)))
	for received := 0; received < 10; {
		m, ok := next(t, stream)
		if !ok {
			t.Fatalf("it pauses after %d events without a write", received)
		}
		received += len(m.Events)
	}
	s.apply(put("k", "v"))
	if m, ok := next(t, stream); ok {
		t.Fatalf("it does not pause: %+v", m)
	}
	s.apply(put("k", "v"))
	m, err := stream.Next(t.Context())
	want(t, err)
	if m.Events[0].Revision != 12 {
		t.Errorf("after the pause it continues at %d", m.Events[0].Revision)
	}
}

// A piece of history may hold only events before a watcher's start. They are not
// sent, and do not remain in the queue.
func TestStream_SkipsHistoryBeforeStart(t *testing.T) {
	metrics := new(metric.Registry)
	s := newStore(t, Options{RecentBytes: 1, Metrics: metrics})
	s.hub.limits.pieceRevisions = 2
	for range 9 {
		s.apply(put("k", "v"))
	}
	stream := s.hub.Open()
	defer stream.Close()
	want(t, stream.Watch(t.Context(), Request{Span: state.Span{Key: []byte("other")}, From: 2}))
	want(t, stream.Watch(t.Context(), Request{Span: state.Span{Key: []byte("k")}, From: 8}))
	var received []state.Revision
	for m, ok := next(t, stream); ok; m, ok = next(t, stream) {
		for _, e := range m.Events {
			received = append(received, e.Revision)
		}
	}
	if !slices.Equal(received, []state.Revision{8, 9, 10}) {
		t.Errorf("received %d", received)
	}
	if n := metrics.Value("etcd_debugging_mvcc_pending_events_total"); n != 0 {
		t.Errorf("%v events are still pending", n)
	}
}

// Progress is reported only after all earlier events were sent.
func TestStream_ProgressWaitsForEvents(t *testing.T) {
	s := newStore(t, Options{})
	s.hub.limits.pieceRevisions = 2
	for range 10 {
		s.apply(put("k", "v"))
	}
	stream := s.hub.Open()
	defer stream.Close()
	want(t, stream.Watch(t.Context(), everything(0)))
	want(t, stream.Watch(t.Context(), everything(1)))
	stream.Progress()
	var last state.Revision
	for m, ok := next(t, stream); ok; m, ok = next(t, stream) {
		if m.ID == NoID {
			if m.Revision != 11 || last != 11 {
				t.Errorf("progress %d is reported after event %d", m.Revision, last)
			}
			return
		}
		if len(m.Events) > 0 {
			last = m.Events[len(m.Events)-1].Revision
		}
	}
	t.Error("no progress was reported")
}

func TestHub_Follow(t *testing.T) {
	s := newStore(t, Options{})
	s.apply(put("lock", "mine"))
	held := s.machine.View().Revision
	released := make(chan struct{})
	go func() {
		defer close(released)
		s.apply(put("lock/other", "x"))
		s.apply(put("lock", "again"))
		s.apply(del("lock", ""))
	}()
	for e, err := range s.hub.Follow(t.Context(), state.Span{Key: []byte("lock")}, held+1) {
		want(t, err)
		if e.Deleted {
			break
		}
	}
	<-released

	s.apply(compact(4))
	for _, err := range s.hub.Follow(t.Context(), state.Span{Key: []byte("lock")}, 2) {
		if !errors.Is(err, fault.Compacted) {
			t.Errorf("a compacted start ends with %v", err)
		}
	}
	s.hub.End(fault.Corrupt)
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	for _, err := range s.hub.Follow(ctx, state.Span{Key: []byte("lock")}, 0) {
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Follow after End returns %v", err)
		}
	}
	s.hub.Close()
	for _, err := range s.hub.Follow(t.Context(), state.Span{Key: []byte("lock")}, 0) {
		if !errors.Is(err, fault.Stopped) {
			t.Errorf("after Close: %v", err)
		}
	}
}

func TestHub_End(t *testing.T) {
	s := newStore(t, Options{})
	stream := s.hub.Open()
	defer stream.Close()
	want(t, stream.Watch(t.Context(), everything(0)))
	next(t, stream)
	s.hub.End(fault.Corrupt)
	if _, err := stream.Next(t.Context()); !errors.Is(err, fault.Corrupt) {
		t.Error(err)
	}
	if err := stream.Watch(t.Context(), everything(0)); !errors.Is(err, fault.Corrupt) {
		t.Error(err)
	}
}
