package logging

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// waitPerSecond limits the time that all callers of Write together spend waiting for a destination.
	waitPerSecond = 50 * time.Millisecond

	flushStallTimeout = 2 * time.Second  // Flush gives up after this time without progress
	flushTimeout      = 10 * time.Second // and after this time in any case
)

// Stderr is the Output for the standard error of this process.
var Stderr = NewOutput(os.Stderr)

var droppedLines atomic.Uint64

// DroppedLines returns how many lines the outputs of this process have dropped.
func DroppedLines() uint64 { return droppedLines.Load() }

// An Output passes lines to a destination that may block, fail or be closed, without passing these faults on. Lines
// wait in a Buffer. Those that are dropped are counted, and a warning takes their place.
//
// A purely asynchronous writer would lose the lines before a panic or a kill, and reorder lines with the output of child
// processes. So Write waits for a destination that keeps up, within waitPerSecond.
type Output struct {
	to io.Writer

	handled atomic.Uint64 // lines that the destination has accepted or rejected

	// Owned by drain.
	missing uint64 // dropped lines that no warning has reported yet
	partial bool   // a failed write has left an incomplete line

	mu struct {
		sync.Mutex
		buffer  Buffer
		used    bool
		drained chan struct{} // closed when drain returns; nil while it does not run
		behind  bool          // a Write has given up waiting for the current drain
		second  time.Time     // the start of the period that waited covers
		waited  time.Duration
	}
}

// NewOutput returns an Output for a destination. Call Flush before the process exits.
func NewOutput(to io.Writer) *Output { return &Output{to: to} }

// Buffered returns Stderr if w is the standard error of this process, and otherwise w.
func Buffered(w io.Writer) io.Writer {
	if w == Stderr.to {
		return Stderr
	}
	return w
}

// Use marks the output as used before it has a line.
func (o *Output) Use() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.used = true
}

// Used reports whether Use or Write has been called.
func (o *Output) Used() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.used
}

// Write adds a line. It never fails.
func (o *Output) Write(line []byte) (int, error) {
	began := time.Now()
	if drained, maxWait := o.add(line, began); maxWait > 0 {
		written := await(drained, maxWait)
		o.mu.Lock()
		o.mu.waited += time.Since(began)
		if !written && o.mu.drained == drained {
			o.mu.behind = true
		}
		o.mu.Unlock()
	}
	return len(line), nil
}

// add buffers a line, and returns how long the caller may wait until it is written.
func (o *Output) add(line []byte, now time.Time) (drained chan struct{}, maxWait time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.used = true
	if !o.mu.buffer.Add(line) {
		droppedLines.Add(1)
	}
	if o.mu.drained == nil {
		o.mu.drained, o.mu.behind = make(chan struct{}), false
		go o.drain() // may hang with the destination, so it has no owner that waits for it
	}
	if o.mu.behind {
		return nil, 0
	}
	if now.Sub(o.mu.second) >= time.Second {
		o.mu.second, o.mu.waited = now, 0
	}
	return o.mu.drained, waitPerSecond - o.mu.waited
}

// Flush waits until all lines are written, unless the destination is blocked.
func (o *Output) Flush() {
	o.mu.Lock()
	drained := o.mu.drained
	o.mu.Unlock()
	for range flushTimeout / flushStallTimeout {
		before := o.handled.Load()
		if drained == nil || await(drained, flushStallTimeout) || o.handled.Load() == before {
			return
		}
	}
}

func await(done <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(timeout):
		return false
	}
}

// drain writes lines until the buffer is empty. It writes one at a time, so that neither other writers to a pipe nor
// the rotation of a file split a line.
func (o *Output) drain() {
	// Go ends a process that writes to a closed standard stream, unless it handles SIGPIPE. It is handled only here,
	// because a command must still end when the reader of its results has, and children would inherit an ignored signal.
	if _, isFile := o.to.(*os.File); isFile {
		broken := make(chan os.Signal, 1)
		signal.Notify(broken, syscall.SIGPIPE)
		defer signal.Stop(broken)
	}

	for lines, dropped := o.take(); len(lines) > 0; lines, dropped = o.take() {
		isJSON := lines[0] == '{'
		for line := range bytes.Lines(lines) {
			o.reportMissing(isJSON)
			if !o.write(line) {
				o.missing++
				droppedLines.Add(1)
			}
			o.handled.Add(1)
		}
		o.missing += dropped
		o.reportMissing(isJSON)
	}
}

// take empties the buffer. If there are no lines, drain must return.
func (o *Output) take() (lines []byte, dropped uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.buffer.Len() == 0 {
		close(o.mu.drained)
		o.mu.drained = nil
	}
	return o.mu.buffer.Take(nil)
}

func (o *Output) write(line []byte) bool {
	if o.partial {
		line = append([]byte{'\n'}, line...)
	}
	n, err := o.to.Write(line)
	if n > 0 {
		o.partial = err != nil && line[n-1] != '\n'
	}
	return err == nil
}

// reportMissing writes a warning about dropped lines, in the format of the other lines.
func (o *Output) reportMissing(isJSON bool) {
	if o.missing == 0 {
		return
	}
	newLogger := NewTerminal
	if isJSON {
		newLogger = New
	}
	var line bytes.Buffer
	newLogger(&line, slog.LevelWarn).Warn("dropped log lines, because the output was blocked or failed", "lines", o.missing)
	if o.write(line.Bytes()) {
		o.missing = 0
	}
}

// IsStream reports whether a value of --log-outputs stands for the standard output or error, and not for a file.
func IsStream(name string) bool {
	return name == "stdout" || name == "stderr" || name == "default" || name == "systemd/journal"
}
