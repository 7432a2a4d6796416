package testenv

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"testing"
	"time"
)

var (
	// SeedFlag is the value of the test flag -seed, or 0.
	SeedFlag = new(uint64)

	durationFlag time.Duration
)

func registerFlags() {
	flag.Uint64Var(SeedFlag, "seed", 0, "seed of random tests, to repeat a run")
	flag.DurationVar(&durationFlag, "duration", 0, "how long tests with a time limit run; default: depends on the tier")
}

// Seed returns the value of -seed. Without it, campaigns get a new seed and the other tiers a fixed one, so that they
// fail only because of a change. It logs the flag that repeats the run.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(1)
	if InCampaign() {
		seed += rand.Uint64N(1 << 32)
	}
	seed = cmp.Or(*SeedFlag, seed)
	t.Logf("-seed %d", seed)
	return seed
}

// Duration returns the value of -duration, or else the argument for the selected tier.
func Duration(ofQuick, ofFull, ofCampaign time.Duration) time.Duration {
	return cmp.Or(durationFlag, ByTier(ofQuick, ofFull, ofCampaign))
}
