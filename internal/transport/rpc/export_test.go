package rpc

import "time"

// ParkAfter sets the time of silence after which readers are parked.
func (s *Server) ParkAfter(d time.Duration) { s.parkAfter = d }

// KnowsKeys reports whether calls find their values without building contexts.
func KnowsKeys() bool { return keys.Load() != nil }

// ForgetKeys makes calls find their values as with a version of grpc-go whose keys are not known, until
// restore is called. No server may run at either moment.
func ForgetKeys() (restore func()) {
	known := keys.Swap(nil)
	return func() { keys.Store(known) }
}
