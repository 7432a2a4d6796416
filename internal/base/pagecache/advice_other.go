//go:build !linux

package pagecache

// Evict does nothing on this system.
func Evict(File, int64, int64) {}
