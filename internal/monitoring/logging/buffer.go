package logging

// bufferBytes is the size from which a Buffer drops lines.
const bufferBytes = 8 << 20

// A Buffer holds the lines that wait for a destination, and counts those that do not fit. The zero value is empty.
// The caller provides the locking.
type Buffer struct {
	lines   []byte
	dropped uint64
}

// Add copies a line, or returns false if it drops it.
func (b *Buffer) Add(line []byte) bool {
	if len(b.lines) >= bufferBytes {
		b.dropped++
		return false
	}
	b.lines = append(b.lines, line...)
	return true
}

// Len returns the size of the lines in bytes.
func (b *Buffer) Len() int { return len(b.lines) }

// Take removes all lines, and returns them with the number of lines that were dropped after them. The buffer reuses
// the memory of free, which may be nil.
func (b *Buffer) Take(free []byte) (lines []byte, dropped uint64) {
	lines, dropped = b.lines, b.dropped
	*b = Buffer{lines: free[:0]}
	return lines, dropped
}
