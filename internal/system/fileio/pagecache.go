package fileio

import "io"

// This file advises the kernel about the cached pages of files. Advice never changes the content of a file, so
// its errors are ignored. It has an effect only on Linux.

// CachedFile is an open file. Its descriptor may be invalid, as it is for a file in memory.
type CachedFile interface {
	io.Reader
	Fd() uintptr
}
