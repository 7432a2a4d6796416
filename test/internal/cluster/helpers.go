package cluster

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// Must ends the test after an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// ErrorOf drops the first result of a call.
func ErrorOf[T any](_ T, err error) error { return err }

// Within returns a context whose deadline ends a test that would otherwise wait forever.
func Within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	t.Cleanup(cancel)
	return ctx
}

// KeepRunning calls a function that must not return before stop is called.
func KeepRunning(t testing.TB, name string, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		err := run(ctx)
		if ctx.Err() == nil {
			t.Errorf("%s has ended: %v", name, err)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// Repeatedly calls do, with pauses, until stop is called.
func Repeatedly(pause time.Duration, do func()) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for ; !stopped.Load(); time.Sleep(pause) {
			do()
		}
	})
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

// WriteFile writes a file that all accounts can read, and returns its path.
func WriteFile(t testing.TB, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	Must(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

// AwaitFile waits until a file has exactly some content.
func AwaitFile(t testing.TB, path, want string) {
	t.Helper()
	wait.For(t, path+" to contain "+want, func() bool {
		text, err := os.ReadFile(path)
		return err == nil && string(text) == want
	})
}
