// Package wait waits for conditions in tests.
package wait

import (
	"testing"
	"time"

	_ "github.com/kvorum/kvorum/internal/testenv" // isolates the tests that use this package
)

// timeout is for conditions that hold at once on an idle machine.
const timeout = time.Minute

// For polls until the condition holds. It fails the test if that takes too long.
func For(t testing.TB, what string, holds func() bool) {
	t.Helper()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(timeout); !holds(); <-ticker.C {
		if time.Now().After(end) {
			t.Fatalf("waited %v for %s", timeout, what)
		}
	}
}
