package etcdsnapshot

import "context"

type withoutTimeKey struct{}

// WithoutTime returns a context for NewWriter that leaves out when the snapshot was taken. Two files of one state are
// then equal.
func WithoutTime(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutTimeKey{}, true)
}

func omitsTime(ctx context.Context) bool { return ctx.Value(withoutTimeKey{}) != nil }
