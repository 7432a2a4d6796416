// Package audit writes the audit log: a file of JSON lines about requests. It does not know
// what a request is; package gate of the API encodes the lines.
//
// Add never waits for the disk. Lines wait in memory, at most for flushInterval if the disk
// is fast enough. If the file cannot be written, they wait until it can.
//
// AU1: a file consists of whole lines, in the order of Add.
// AU2: lines that do not fit into memory are lost, but counted: in the file at the place where
// they are missing, in a metric, and in the server's log.
// AU3: Reconfigure loses no line. Each one is in the old file or in the new one.
package audit

import (
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

const (
	// flushInterval is how long a line waits at most.
	flushInterval = time.Second

	// flushBytes is the amount of buffered data that triggers an early flush: enough to amortize the system call.
	flushBytes = 256 << 10
)

// Options of a Log. Only Metrics and Logger have defaults: none.
type Options struct {
	Off      bool // record nothing and open no file, until Reconfigure
	Path     string
	Reads    bool // package gate records requests that only read, too
	MaxBytes int64
	MaxFiles int           // number of rotated files to keep; 0: no limit
	MaxAge   time.Duration // how long to keep rotated files; 0: no limit
	Metrics  *metric.Registry
	Logger   *slog.Logger
}

// Log is an audit log that is open.
type Log struct {
	// Immutable after Open.
	log      *slog.Logger
	records  *metric.Counter
	lost     *metric.Counter
	changes  chan change
	wake     chan struct{} // signaled when flushBytes are buffered
	stop     chan struct{} // closed by Close
	finished chan struct{} // closed when run has returned

	// Written by run. enabled changes only while mu is held.
	enabled, reads atomic.Bool

	// Owned by run.
	file    *file // nil: the log is off, and all its lines are written
	buffer  []byte
	lines   []byte // the part of buffer that is not written yet
	failing bool

	mu struct {
		sync.Mutex
		waiting logging.Buffer
	}
}

// Open opens the file and begins to write to it. The caller must call Close.
func Open(o Options) (*Log, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	l := &Log{
		log: o.Logger, changes: make(chan change),
		records:  o.Metrics.Counter("kvorum_audit_records_total", "Audit log records."),
		lost:     o.Metrics.Counter("kvorum_audit_lost_records_total", "Audit log records dropped because the file could not be written in time."),
		wake:     make(chan struct{}, 1),
		stop:     make(chan struct{}),
		finished: make(chan struct{}),
	}
	if err := l.configure(o); err != nil {
		return nil, err
	}
	go l.run()
	return l, nil
}

// change is a call of Reconfigure.
type change struct {
	options Options
	result  chan error
}

// Reconfigure applies all options except Metrics and Logger. If it returns an error, the earlier options stay in
// force. It waits for the disk, and must not be called after Close.
func (l *Log) Reconfigure(o Options) error {
	c := change{o, make(chan error)}
	l.changes <- c
	return <-c.result
}

// configure runs between two writes, so the new file may be the same as the old one. Lines that the old file
// rejects go to the new one. If the log is turned off, the old file stays open until it has taken them.
func (l *Log) configure(o Options) error {
	if !o.Off {
		f, err := openFile(o)
		if err != nil {
			return err
		}
		l.flush()
		l.closeFile()
		l.file = f
	}
	l.mu.Lock()
	l.reads.Store(o.Reads)
	l.enabled.Store(!o.Off)
	l.mu.Unlock()
	l.closeIfOff()
	return nil
}

// closeIfOff closes the file of a log that is off, provided that all lines can be written.
func (l *Log) closeIfOff() {
	if l.Enabled() {
		return
	}
	for l.flush() {
	}
	if len(l.lines) == 0 {
		l.closeFile()
	}
}

func (l *Log) closeFile() {
	if l.file == nil {
		return
	}
	if err := l.file.Close(); err != nil {
		l.log.Error("cannot close the audit log", "error", err)
	}
	l.file = nil
}

// Enabled reports whether requests are recorded. A nil Log is not enabled.
func (l *Log) Enabled() bool { return l != nil && l.enabled.Load() }

// Reads reports whether requests that only read are recorded, too.
func (l *Log) Reads() bool { return l.reads.Load() }

// Add adds a line, which ends with a newline, unless the log is off. It copies the line and does not block.
func (l *Log) Add(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.Enabled() {
		return
	}
	if !l.mu.waiting.Add(line) {
		l.lost.Inc()
		return
	}
	l.records.Inc()
	if l.mu.waiting.Len() >= flushBytes {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// Close writes the lines that wait and closes the file. Lines that are added later are not
// written.
func (l *Log) Close() {
	close(l.stop)
	<-l.finished
}

func (l *Log) run() {
	defer close(l.finished)
	tick := time.NewTicker(flushInterval)
	defer tick.Stop()
	for {
		wake := l.wake
		if l.failing {
			wake = nil // the next attempt is at the next tick
		}
		select {
		case <-tick.C:
		case <-wake:
		case c := <-l.changes:
			c.result <- l.configure(c.options)
		case <-l.stop:
			for l.flush() {
			}
			l.end()
			return
		}
		l.flush()
		l.closeIfOff()
	}
}

func (l *Log) end() {
	l.mu.Lock()
	n := len(l.lines) + l.mu.waiting.Len()
	l.mu.Unlock()
	if n > 0 {
		l.log.Error("the last records of the audit log are lost: its file cannot be written", "bytes", n)
	}
	l.closeFile()
}

// flush writes the lines that wait. It returns false if there were none, or if the file
// cannot be written.
func (l *Log) flush() bool {
	if len(l.lines) == 0 {
		l.take()
	}
	if len(l.lines) == 0 {
		return false
	}
	for len(l.lines) > 0 {
		n, err := l.file.write(l.lines)
		l.lines = l.lines[n:]
		l.report(err)
		if err != nil {
			return false
		}
	}
	return true
}

// report logs the first of several errors, and the end of them.
func (l *Log) report(err error) {
	switch failed := err != nil; {
	case failed && !l.failing:
		l.log.Error("cannot write the audit log: records wait in memory, and are lost when there are too many", "error", err)
	case !failed && l.failing:
		l.log.Info("the audit log can be written again", "file", l.file.options.Path)
	}
	l.failing = err != nil
}

// take moves the waiting lines to l.lines.
func (l *Log) take() {
	free := l.buffer[:0]
	if cap(free) > 2*flushBytes {
		free = nil
	}
	l.mu.Lock()
	lines, lost := l.mu.waiting.Take(free)
	l.mu.Unlock()
	l.buffer = lines
	if lost > 0 { // they were lost after the last buffered line
		l.log.Error("records are missing in the audit log: its file could not be written in time", "records", lost)
		l.buffer = time.Now().UTC().AppendFormat(append(l.buffer, `{"time":"`...), time.RFC3339Nano)
		l.buffer = strconv.AppendUint(append(l.buffer, `","lost":`...), lost, 10)
		l.buffer = append(l.buffer, '}', '\n')
	}
	l.lines = l.buffer
}
