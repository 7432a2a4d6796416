// Package pagecache advises the kernel about the cached pages of files. Advice never changes the content of a file, so
// its errors are ignored. It has an effect only on Linux.
package pagecache

import "io"

// File is an open file. Its descriptor may be invalid, as it is for a file in memory.
type File interface {
	io.Reader
	Fd() uintptr
}

// evictBytes is a multiple of the largest unit in which Linux caches a file. It evicts only whole units.
const evictBytes = 4 << 20

// ReadOnce returns a reader for a synced file that was just opened, and will not be read again. The reader evicts what
// it has read, so a copy of the file reuses that memory instead of displacing other data.
func ReadOnce(f File) io.Reader { return &evictingReader{file: f} }

type evictingReader struct {
	file          File
	read, evicted int64
}

func (r *evictingReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	r.read += int64(n)
	for ; r.evicted+evictBytes <= r.read; r.evicted += evictBytes {
		Evict(r.file, r.evicted, r.evicted+evictBytes)
	}
	return n, err
}
