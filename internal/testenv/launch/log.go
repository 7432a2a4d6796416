package launch

import (
	"os"
	"strings"
	"sync"
	"testing"
)

// tailBytes is how much output a failed test logs for each process.
const tailBytes = 2048

// A Log holds the output of a process. The process writes to a deleted file rather than a pipe, so the output is
// complete when it exits, even if its descendants live on.
type Log struct {
	file *os.File

	mu struct {
		sync.Mutex
		text strings.Builder // what has been read from the file
	}
}

func newLog(t testing.TB) *Log {
	t.Helper()
	file, err := os.CreateTemp("", "kvorum-output")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(file.Name()); err != nil {
		t.Fatal(err)
	}
	return &Log{file: file}
}

// String returns the output so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var buffer [16 << 10]byte
	for {
		n, err := l.file.ReadAt(buffer[:], int64(l.mu.text.Len()))
		l.mu.text.Write(buffer[:n])
		if err != nil { // the end of the file, or the log is closed
			return l.mu.text.String()
		}
	}
}

// Tail returns the last lines of the output.
func (l *Log) Tail() string {
	text := l.String()
	if len(text) <= tailBytes {
		return text
	}
	text = text[len(text)-tailBytes:]
	if _, lines, _ := strings.Cut(text, "\n"); lines != "" {
		return lines
	}
	return text
}

// close releases the file. The output remains readable.
func (l *Log) close() {
	_ = l.String()
	l.file.Close()
}
