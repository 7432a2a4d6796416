package pemfile

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/readonce"
)

// Source describes files that are valid only together, such as a certificate and its key. Parse and Report are required.
type Source[T any] struct {
	Names []string // empty names are ignored
	Parse func(Files) (*T, error)

	// Report is called once for each change that cannot be applied, and for files of which a part is damaged.
	Report func(error)

	Renew   func() error  // creates or replaces the files if necessary, before they are read
	Changed func()        // called after a change has taken effect; it may call only Last
	Recheck time.Duration // minimal interval between the checks of Current
}

// A Loader holds the last valid contents of a Source. Servers, proxies and clients all read their TLS files through it.
// It has no goroutine: its callers check for changes, usually before a handshake. It is safe for concurrent use.
type Loader[T any] struct {
	source Source[T]
	last   atomic.Pointer[T]
	unused atomic.Pointer[error] // see Rejection

	mu struct {
		sync.Mutex
		checked  time.Time
		accepted digest
		refused  digest // of the last invalid contents, so that they are reported only once
	}
}

type digest [sha256.Size]byte

// Load reads the files for the first time.
func (s Source[T]) Load() (*Loader[T], error) {
	if s.Renew == nil {
		s.Renew = func() error { return nil }
	}
	if err := s.Renew(); err != nil {
		return nil, err
	}
	l := &Loader[T]{source: s}
	files, sum := l.read()
	first, err := l.parse(files)
	if err != nil {
		return nil, err
	}
	l.last.Store(first)
	l.mu.accepted, l.mu.checked = sum, time.Now()
	return l, nil
}

// Last returns the contents without checking for changes.
func (l *Loader[T]) Last() *T { return l.last.Load() }

// Rejection returns why the last check could not use the files, or nil. Load would fail with the same error.
func (l *Loader[T]) Rejection() error {
	if err := l.unused.Load(); err != nil {
		return *err
	}
	return nil
}

// Current is Reload, unless the files were checked within Recheck. Concurrent callers do not wait for the check.
func (l *Loader[T]) Current() *T {
	if l.mu.TryLock() {
		defer l.mu.Unlock()
		if time.Since(l.mu.checked) >= l.source.Recheck {
			l.check()
		}
	}
	return l.Last()
}

// Reload checks for changes, and returns the last valid contents.
func (l *Loader[T]) Reload() *T {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.check()
	return l.Last()
}

func (l *Loader[T]) check() {
	l.mu.checked = time.Now()
	renewErr := l.source.Renew()
	files, sum := l.read()
	if sum == l.mu.accepted && renewErr == nil {
		l.mu.refused = digest{}
		l.unused.Store(nil)
		return
	}
	if sum == l.mu.refused {
		return
	}
	fresh, err := l.parse(files)
	if err = errors.Join(renewErr, err); err != nil {
		l.mu.refused = sum
		l.unused.Store(&err)
		l.source.Report(fmt.Errorf("keeping the previous certificates: %w", err))
		return
	}
	l.mu.accepted, l.mu.refused = sum, digest{}
	l.unused.Store(nil)
	l.last.Store(fresh)
	if l.source.Changed != nil {
		l.source.Changed()
	}
}

// read returns the raw contents of all files. A digest detects changes: times and sizes would miss a file that is
// written twice within the resolution of the clock.
func (l *Loader[T]) read() (Files, digest) {
	files, h := Files{}, sha256.New()
	for _, name := range l.source.Names {
		if name == "" {
			continue
		}
		data, err := readonce.File(name)
		files[name] = File{Text: data, Err: err}
		fmt.Fprintf(h, "%s %d %v\n", name, len(data), err)
		h.Write(data)
	}
	return files, digest(h.Sum(nil))
}

func (l *Loader[T]) parse(files Files) (*T, error) {
	for name, f := range files {
		if f.Err == nil {
			f.Text, f.Damaged = Clean(f.Text)
			files[name] = f
		}
	}
	parsed, err := l.source.Parse(files)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if damaged := files[name].Damaged; damaged != nil {
			l.source.Report(fmt.Errorf("%s is only partly usable: %w", name, damaged))
		}
	}
	return parsed, nil
}
