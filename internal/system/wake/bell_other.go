//go:build !linux || !(amd64 || arm64)

package wake

// NewBell returns nil on this system, so the methods below have nothing to do.
func NewBell() *Bell { return nil }

// Ring does nothing.
func (*Bell) Ring() {}

// Wait does nothing.
func (*Bell) Wait() {}

// Close does nothing.
func (*Bell) Close() {}
