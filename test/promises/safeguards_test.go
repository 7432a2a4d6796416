//go:build process

package promises

import (
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestSafeguards runs scripts in which a plausible implementation would lose data or return a wrong result. Each script checks
// its own results.
func TestSafeguards(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	need(t, "python3")
	s := current(t)
	concurrently(t, namesIn(t, "safeguards", ".sh"), func(t *testing.T, name string) {
		script{name: "safeguards/" + name}.run(t, s)
	})
}
