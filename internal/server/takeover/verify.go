package takeover

import "math"

// Comparison is the result of comparing the hash of a member's keys with that of another voter.
type Comparison struct {
	Revision int64 // The hashes cover the history up to this revision.
	Equal    bool
}

// Verdict is what comparisons show about the data of a member.
type Verdict int

const (
	Unconfirmed Verdict = iota // No voter has other data, but too few could be compared.
	Confirmed                  // Most voters have the same data.
	Disputed                   // A voter has other data, and no majority confirms this member's.
)

// Verify judges the data of a member in a cluster with a number of voters. isVoter says whether it is one of them.
func Verify(voters int, isVoter bool, comparisons []Comparison) Verdict {
	verdict, disputedAt := Unconfirmed, int64(math.MaxInt64)
	for _, c := range comparisons {
		if !c.Equal {
			verdict, disputedAt = Disputed, min(disputedAt, c.Revision)
		}
	}
	agreeing := 0
	if isVoter {
		agreeing++
	}
	for _, c := range comparisons {
		// A voter that is behind may not have the revision in which the copies differ.
		relevant := verdict != Disputed || c.Revision >= disputedAt
		if c.Equal && relevant {
			agreeing++
		}
	}
	if agreeing > voters/2 {
		return Confirmed
	}
	return verdict
}
