// Package testenv gives tests their tier, their seeds and an environment that does not depend on the caller.
//
// The variable KVORUM_TIER selects one of three tiers, each of which includes the previous one:
//
//   - quick, the default, needs only Go: no root, no earlier commits and no other programs.
//   - full is what CI requires before a merge.
//   - campaign adds the long runs.
//
// Call Full, Campaign and ByTier directly in a test's top-level function. "make full" looks for these calls, so that
// it repeats no test of the quick tier.
package testenv

import (
	"fmt"
	"os"
	"testing"
)

const tierVariable = "KVORUM_TIER"

type tier int

const (
	quick tier = iota
	full
	campaign
)

var selected = parseTier(os.Getenv(tierVariable))

// parseTier panics on an unknown name, so that a misspelled tier does not pass as the quick one.
func parseTier(name string) tier {
	switch name {
	case "", "quick":
		return quick
	case "full":
		return full
	case "campaign":
		return campaign
	}
	panic(fmt.Sprintf("%s=%s is not a valid tier: use quick, full or campaign", tierVariable, name))
}

// Full skips the test in the quick tier.
func Full(t testing.TB) {
	t.Helper()
	if selected < full {
		t.Skipf("runs with %s=full", tierVariable)
	}
}

// Campaign skips the test in the quick and the full tier.
func Campaign(t testing.TB) {
	t.Helper()
	if selected < campaign {
		t.Skipf("runs with %s=campaign", tierVariable)
	}
}

// ByTier returns the argument for the selected tier, such as a number of rounds or a duration.
func ByTier[T any](ofQuick, ofFull, ofCampaign T) T {
	return [...]T{ofQuick, ofFull, ofCampaign}[selected]
}
