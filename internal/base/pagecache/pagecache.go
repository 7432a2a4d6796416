// Package pagecache advises the kernel about the cached pages of files. Advice never changes the content of a file, so
// its errors are ignored. It has an effect only on Linux.
package pagecache

import "io"

// File is an open file. Its descriptor may be invalid, as it is for a file in memory.
type File interface {
	io.Reader
	Fd() uintptr
}
