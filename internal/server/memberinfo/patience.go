package memberinfo

import "context"

type patientKey struct{}

// WithPatience returns the context of a call whose client may not turn to another member after an error. A member that is cut
// off keeps such a renewal until the context ends.
func WithPatience(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

// IsPatient reports whether ctx derives from WithPatience.
func IsPatient(ctx context.Context) bool { return ctx.Value(patientKey{}) != nil }
