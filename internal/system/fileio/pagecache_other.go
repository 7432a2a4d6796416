//go:build !linux

package fileio

// EvictPages does nothing on this system.
func EvictPages(CachedFile, int64, int64) {}
