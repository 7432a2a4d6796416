package testenv

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var (
	// SeedFlag is the value of the test flag -seed, or 0.
	SeedFlag = new(uint64)

	durationFlag   time.Duration
	exhaustiveFlag bool
)

func registerFlags() {
	flag.Uint64Var(SeedFlag, "seed", 0, "seed of random tests, to repeat a run")
	flag.DurationVar(&durationFlag, "duration", 0, "how long tests with a time limit run; default: depends on the tier")
	flag.BoolVar(&exhaustiveFlag, "exhaustive", false, "run campaigns at their full length, and all cases instead of a sample")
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

// CampaignSize returns the size of a long run, such as its number of rounds. The usual size lets all campaigns finish within two
// hours, and the test flag -exhaustive selects the other one.
func CampaignSize[T any](usual, exhaustive T) T {
	if exhaustiveFlag {
		return exhaustive
	}
	return usual
}

// Sample returns n of the cases, or all with -exhaustive. The seed selects them, so successive campaigns cover all.
func Sample[T any](t testing.TB, n int, cases []T) []T {
	t.Helper()
	if exhaustiveFlag || n >= len(cases) {
		return cases
	}
	t.Logf("%d of %d cases; -exhaustive runs all", n, len(cases))
	sample := slices.Clone(cases)
	rand.New(rand.NewPCG(Seed(t), 0)).Shuffle(len(sample), func(i, j int) { sample[i], sample[j] = sample[j], sample[i] })
	return sample[:n]
}
