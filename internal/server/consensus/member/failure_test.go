package member

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/kvorum/kvorum/internal/testenv"
)

// diskFault fails one change to the disk, or that one and all later ones.
type diskFault struct {
	at      int64 // number of the change, from 1
	forever bool
	err     error

	changes atomic.Int64
	healed  atomic.Bool
	failed  atomic.Pointer[errorfs.Op] // the first that failed
}

func (b *diskFault) String() string { return "diskFault" }

func (b *diskFault) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsRead || op.Kind == errorfs.OpFileClose || b.healed.Load() {
		return nil
	}
	if n := b.changes.Add(1); n == b.at || b.forever && n > b.at {
		b.failed.CompareAndSwap(nil, &op)
		return b.err
	}
	return nil
}

// Each change to the disk fails in turn. The member must end with the reason.
// Started again from the disk, or from what a power loss leaves of it, it must
// have everything that was acknowledged: after a failed sync, earlier writes may
// be lost, so it must not be repeated.
func TestDiskFailure_EndsTheMember(t *testing.T) {
	testenv.Full(t)
	seed := testenv.Seed(t)
	failures, starts := 0, 0
	for _, mode := range []struct {
		err     error
		forever bool
	}{{syscall.EIO, false}, {syscall.EIO, true}, {syscall.ENOSPC, true}} {
		for at := int64(1); ; at++ {
			b := &diskFault{at: at, forever: mode.forever, err: mode.err}
			started, err := failOnce(t, b, rand.New(rand.NewPCG(seed, uint64(at))))
			if err != nil {
				op := b.failed.Load()
				t.Fatalf("-seed %d, change %d of the disk (%+v) fails with %v, forever %v: %v", seed, at, op, mode.err, mode.forever, err)
			}
			starts += started
			if b.failed.Load() == nil {
				break // there are fewer changes
			}
			failures++
		}
	}
	t.Logf("seed %d: %d failures, %d starts afterwards", seed, failures, starts)
}

func failOnce(t *testing.T, b *diskFault, rng *rand.Rand) (starts int, err error) {
	d := newDisk(vfs.NewCrashableMem())
	if err := errors.Join(d.MkdirAll("/data", 0o700), syncDir(d, "/")); err != nil {
		return 0, err
	}
	h := newHistory()
	ended := runLoad(t, errorfs.Wrap(d, b), h)
	last, compacted := h.acknowledged()
	var crashes []crash
	for _, percent := range shares {
		crashes = addCrash(crashes, crash{
			mem: d.powerLoss(rng, percent, percent > 0), last: last, compacted: compacted, what: fmt.Sprintf("the failure, %d %% left", percent),
		})
	}
	b.healed.Store(true)

	op := b.failed.Load()
	switch {
	case op == nil && ended != nil:
		return 0, fmt.Errorf("nothing failed, but the member ended with: %w", ended)
	case op == nil:
		return 0, nil
	case ended == nil:
		return 0, errors.New("the member ended without an error")
	case !strings.Contains(ended.Error(), b.err.Error()):
		return 0, fmt.Errorf("the member ended with %q, which is not the reason", ended)
	}
	o := &powerTest{t: t, keep: keepFew, flush: 3, again: 1 << 30}
	o.mu.rng = rng
	for _, k := range crashes {
		if err := o.recover(k, h.fork(1<<62, compacted), 1); err != nil {
			return starts, fmt.Errorf("%s: %w (ended with: %v)", k.what, err, ended)
		}
		starts++
	}
	return starts, nil
}

// runLoad runs a member with a short load and returns its error.
func runLoad(t *testing.T, fs vfs.FS, h *history) (err error) {
	o := testOptions(fs, true, keepFew)
	m, err := Open(o)
	if err != nil {
		return err
	}
	r := start(m)
	defer r.stop() // the loops of a member whose table has failed keep running
	proposed := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { proposed <- load{seed: 7, proposers: 1, commands: 8, large: 10}.runUntil(ctx, t, m, h) }()
	select {
	case err := <-proposed:
		if err != nil { // the member is about to end
			return waitFor(r.done)
		}
		r.stop()
		return waitFor(r.done)
	case err := <-r.done:
		return err
	}
}

func waitFor(done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		return errors.New("the member does not end")
	}
}
