package shell

import "context"

// A Runner executes a shell command, and stops it when ctx ends.
type Runner func(ctx context.Context, command string) error

type runnerKey struct{}

// WithRunner returns a context whose commands are passed to run instead of a child process. Tests pass it to the
// command sync.
func WithRunner(ctx context.Context, run Runner) context.Context {
	return context.WithValue(ctx, runnerKey{}, run)
}

// RunnerOf returns the Runner of a context, or otherwise if it has none.
func RunnerOf(ctx context.Context, otherwise Runner) Runner {
	if run, ok := ctx.Value(runnerKey{}).(Runner); ok {
		return run
	}
	return otherwise
}
