// Package wake notifies a goroutine of pending work without blocking the sender, and has a mutex for long waits.
package wake

// Up sends a value on c, which has the capacity 1, unless one is already pending. The receiver thus sees one value for
// any number of calls, and must look for all pending work.
func Up(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
