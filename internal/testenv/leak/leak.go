// Package leak detects goroutines that tests leave behind.
package leak

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	_ "github.com/kvorum/kvorum/internal/testenv" // isolates the tests that use this package
)

// timeout is how long goroutines may take to end on a busy machine.
const timeout = 30 * time.Second

// Main runs the tests of a package, then the cleanup functions, and fails if
// goroutines are left.
func Main(m *testing.M, cleanup ...func()) {
	code := m.Run()
	for _, f := range cleanup {
		f()
	}
	if code == 0 {
		if err := find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// Since returns a check that no goroutines are left except the ignored ones and
// those that exist now.
func Since(ignored ...goleak.Option) (check func(testing.TB)) {
	options := append(ignored, goleak.IgnoreCurrent())
	return func(t testing.TB) {
		t.Helper()
		if err := find(options...); err != nil {
			t.Error(err)
		}
	}
}

// find returns an error that lists the goroutines that do not end.
func find(options ...goleak.Option) error {
	for began := time.Now(); ; {
		err := goleak.Find(options...) // retries with increasing delays
		if err == nil || time.Since(began) > timeout {
			return err
		}
	}
}
