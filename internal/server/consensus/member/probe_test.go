package member

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestConfirm_PassesDuringALongApplyButNotAHungOne(t *testing.T) {
	synctest.Test(t, testConfirmDuringApply)
}

func testConfirmDuringApply(t *testing.T) {
	m, err := Open(testOptions(vfs.NewMem(), true, keepAll))
	if err != nil {
		t.Fatal(err)
	}
	var armed atomic.Bool
	applying, resume := make(chan struct{}), make(chan struct{})
	m.ObserveUsers(func(*state.View) { // the apply loop calls it
		if armed.Swap(false) {
			close(applying)
			<-resume
		}
	})
	r := start(m)
	defer func() {
		close(resume)
		if err := r.shutdown(); err != nil {
			t.Error(err)
		}
	}()
	if err := m.Barrier(t.Context()); err != nil {
		t.Fatal(err)
	}
	before := m.progress.sample()
	before.Committed = before.Applied
	armed.Store(true)
	add := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: "r"}
	change := command(t, state.Auth, &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{add}})
	go m.Propose(t.Context(), change)
	<-applying

	// confirm probes a member whose state has been s for ten seconds.
	confirm := func(s health.Sample) error {
		m.progress.mu.Lock()
		for range 10 {
			m.progress.mu.tracker.Observe(s)
		}
		m.progress.mu.Unlock()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		return m.Confirm(ctx)
	}
	wait.For(t, "a probe to pass", func() bool { return confirm(before) == nil })
	wait.For(t, "the commit to show", func() bool { s := m.progress.sample(); return s.Committed > s.Applied })
	if confirm(m.progress.sample()) == nil {
		t.Error("a probe passes although the apply loop hangs")
	}
}
