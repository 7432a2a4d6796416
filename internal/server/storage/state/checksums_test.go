package state_test

import (
	"math/rand/v2"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// One state machine is ahead of another: there must be an index whose checksum both remember.
func TestChecksums_HaveCommonIndex(t *testing.T) {
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	ahead, behind := newTestMachine(t, false), newTestMachine(t, false)
	apply := func(b *testMachine, to state.Index) {
		var log []state.Entry
		for ; b.applied < to; b.applied++ {
			log = append(log, state.Entry{Index: b.applied + 1, Term: 1})
		}
		if _, err := b.Apply(log); err != nil {
			t.Fatal(err)
		}
	}
	for at := state.Index(100); at < 20_000; at += state.Index(1 + rng.IntN(300)) {
		apart := state.Index(rng.IntN(1 << rng.IntN(10)))
		apply(ahead, max(ahead.applied, at+apart))
		apply(behind, at)
		apart = ahead.applied - at
		if 8*apart >= at {
			continue
		}
		sums := map[state.IndexChecksum]bool{}
		for _, m := range behind.View().Checksums() {
			sums[m] = true
		}
		shared := state.Index(0)
		for _, m := range ahead.View().Checksums() {
			if sums[m] {
				shared = max(shared, m.Index)
			}
		}
		if shared == 0 || at-shared > 8*apart {
			t.Fatalf("at %d and %d: the newest mark of both is %d", at, ahead.applied, shared)
		}
	}
}
