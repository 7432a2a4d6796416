package replica

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// recorder is a Waiter that records the calls of its methods.
type recorder struct {
	contexts []context.Context
	calls    []string
}

func (w *recorder) Context(i int) context.Context { return w.contexts[i] }
func (w *recorder) Fail(i int, err error) {
	w.calls = append(w.calls, fmt.Sprintf("fail %d: %v", i, err))
}
func (w *recorder) Finish(results []uint64, err error) {
	w.calls = append(w.calls, fmt.Sprintf("finish: %v %v", results, err))
}

// runUntilIdle does everything that a member can do without a tick.
func runUntilIdle(t *testing.T, s *Stepper[uint64]) {
	t.Helper()
	for busy := true; busy; {
		s.Round()
		appended, err := s.Append()
		if err != nil {
			t.Fatal(err)
		}
		applied, err := s.Apply()
		if err != nil {
			t.Fatal(err)
		}
		busy = appended || applied
	}
}

func TestWaiter_ReceivesEachResultOnce(t *testing.T) {
	r, err := Open(newSum(1), Options[uint64]{ID: 1, WaitingMax: 4, TimeoutTicks: 20, Log: LogOptions{Fresh: true, WAL: wal.Options{
		FS: vfs.NewMem(), Dir: "log",
	}}})
	if err != nil {
		t.Fatal(err)
	}
	s := r.Stepper()
	runUntilIdle(t, s)
	var cancel []context.CancelFunc // of the newest recorder
	calls := func(n int) *recorder {
		w := &recorder{}
		cancel = nil
		for range n {
			ctx, end := context.WithCancel(t.Context())
			w.contexts, cancel = append(w.contexts, ctx), append(cancel, end)
		}
		return w
	}
	propose := func(w *recorder) *recorder {
		var commands [][]byte
		for i := range w.contexts {
			commands = append(commands, number(uint64(i+1)))
		}
		r.ProposeAll(w, commands)
		return w
	}
	barrier := func(w *recorder) *recorder {
		r.BarrierAll(w, len(w.contexts))
		return w
	}
	want := func(w *recorder, calls ...string) {
		t.Helper()
		if !slices.Equal(w.calls, calls) {
			t.Errorf("got %q, want %q", w.calls, calls)
		}
		w.calls = nil
	}

	// Four commands may be pending, and four more when these have their results.
	first, second := propose(calls(3)), propose(calls(3))
	want(first)
	want(second, "fail 1: etcdserver: too many requests", "fail 2: etcdserver: too many requests")
	runUntilIdle(t, s)
	want(first, "finish: [1 3 6] <nil>")
	want(second, "finish: [7] <nil>")
	reads := barrier(calls(6))
	want(reads, "fail 5: etcdserver: too many requests", "fail 4: etcdserver: too many requests")
	runUntilIdle(t, s)
	want(reads, "finish: [] <nil>")

	// A canceled command may be executed all the same.
	some := propose(calls(3))
	cancel[1]()
	s.Tick()
	s.Tick()
	want(some, "fail 1: etcdserver: request canceled")
	runUntilIdle(t, s)
	want(some, "finish: [8 10 13] <nil>")

	// If all calls have failed, Finish is not called.
	all := propose(calls(2))
	cancel[0]()
	cancel[1]()
	s.Tick()
	s.Tick()
	want(all, "fail 0: etcdserver: request canceled", "fail 1: etcdserver: request canceled")
	runUntilIdle(t, s)
	want(all)
	if n := r.reads.Load(); n != 0 {
		t.Errorf("%d reads are still pending", n)
	}

	// A timeout and the end of the member finish the open calls.
	late := propose(calls(2))
	for range 23 {
		s.Tick()
	}
	want(late, "finish: [] etcdserver: request timed out")
	runUntilIdle(t, s)
	if n, size := r.pending.commands.Load(), r.pending.bytes.Load(); n != 0 || size != 0 {
		t.Errorf("%d commands of %d bytes are still pending", n, size)
	}
	last := propose(calls(2))
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	want(last, "finish: [] etcdserver: server stopped")
	want(propose(calls(1)), "finish: [] etcdserver: server stopped")
	want(barrier(calls(1)), "finish: [] etcdserver: server stopped")
}
