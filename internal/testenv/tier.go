// Package testenv gives tests their tier, their seeds and an environment that does not depend on the caller.
//
// The variable KVORUM_TIER selects one of three tiers, each of which includes the previous one:
//
//   - quick, the default, needs only Go: no root, no earlier commits and no other programs.
//   - full is what CI requires before a merge.
//   - campaign adds the long runs.
//
// "make full" repeats no test of the quick tier: it runs the Test functions that call Full, ByTier or Duration, directly
// or through other declarations in the package's test files.
//
// Importing this package isolates a test binary from its caller: see isolate.
package testenv

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"
)

// TierVariable is the environment variable that selects the tier.
const TierVariable = "KVORUM_TIER"

type tier int

const (
	quick tier = iota
	full
	campaign
)

// selected returns the tier. It panics on an unknown name, so that a misspelled tier does not pass as the quick one.
//
// It reads the variable on each call, although isolate has removed it: the go command caches a result only for the
// values of those variables that a running test has read.
func selected() tier {
	name := cmp.Or(os.Getenv(TierVariable), os.Getenv(isolatedVariable))
	switch name {
	case "", "quick":
		return quick
	case "full":
		return full
	case "campaign":
		return campaign
	}
	panic(fmt.Sprintf("%s=%s is not a valid tier: use quick, full or campaign", TierVariable, name))
}

// Full skips the test in the quick tier.
func Full(t testing.TB) {
	t.Helper()
	if selected() < full {
		t.Skipf("runs with %s=full", TierVariable)
	}
}

// Campaign skips the test in the quick and the full tier.
func Campaign(t testing.TB) {
	t.Helper()
	if selected() < campaign {
		t.Skipf("runs with %s=campaign", TierVariable)
	}
}

// SingleGoroutine skips a slow test in which the race detector cannot find anything. Like ByTier, it recognizes
// "make race" by -short.
func SingleGoroutine(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("has no concurrency, so it runs only without -short")
	}
}

// Parallel lets a test that mostly waits run beside others, except in "make race". The race detector keeps the processors
// busy, so more tests at a time would gain nothing, and would make each other miss their deadlines.
func Parallel(t *testing.T) {
	if !testing.Short() {
		t.Parallel()
	}
}

// MostlyWaiting lets eight parallel tests of the quick tier run at a time, even on fewer processors. Call it from an init function
// of a package whose parallel tests wait for timers. The flag -parallel still takes precedence.
func MostlyWaiting() {
	if selected() != quick {
		return // the longer tests of the other tiers keep the processors busy
	}
	testing.Init()
	if err := flag.Set("test.parallel", fmt.Sprint(max(8, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}

// ByTier returns the argument for the selected tier, such as a number of rounds or a duration. With -short,
// it returns the quick tier's: "make race" runs the tests of the full tier with those sizes.
func ByTier[T any](ofQuick, ofFull, ofCampaign T) T {
	if flag.Parsed() && testing.Short() {
		return ofQuick
	}
	return [...]T{ofQuick, ofFull, ofCampaign}[selected()]
}

// InCampaign reports whether the campaign tier is selected. Campaigns may check times, since they run alone.
func InCampaign() bool { return selected() == campaign }

// Missing ends a test that lacks a program. It skips the test, except in the quick and full tiers with CI=true: CI must
// install what those need.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") == "true" && !InCampaign() {
		t.Fatalf("CI must not skip this test: "+format, args...)
	}
	t.Skipf("NOT TESTED: "+format, args...)
}
