package client

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// A decoder decodes the successive contents of one folder. It remembers the keys for which the program has had a value: an
// empty value stands for null in a file, but in such a key it is more likely an unset variable of a pipeline.
type decoder[T any] struct {
	// Immutable.
	prefix   string
	defaults T

	mu       sync.Mutex
	hadValue map[string]bool // by name
	latest   []string        // reading.valued of the last content that was decoded
	doubts   []string        // of that content
}

// decode returns the value of a content. It logs its doubts unless the previous one had the same.
func (d *decoder[T]) decode(keys map[string][]byte) (T, error) {
	const shown = 10
	d.mu.Lock()
	defer d.mu.Unlock()
	value, r, err := decode(d.defaults, d.prefix, keys, d.hadValue)
	if err != nil {
		return value, err
	}
	if len(r.doubts) > 0 && !slices.Equal(r.doubts, d.doubts) {
		slog.Warn("kvorum: some keys may not have the intended effect", "folder", d.prefix, "count", len(r.doubts),
			"keys", strings.Join(r.doubts[:min(len(r.doubts), shown)], "; "))
	}
	d.latest, d.doubts = r.valued, r.doubts
	return value, nil
}

// accept records that the program has the last content that was decoded. It is not for a candidate, whose withdrawal must be
// able to make a key empty again.
func (d *decoder[T]) accept() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.add(d.latest)
}

// recall records the content that an earlier process has accepted.
func (d *decoder[T]) recall(keys map[string][]byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, r, err := decode(d.defaults, d.prefix, keys, nil); err == nil {
		d.add(r.valued)
	}
}

// deletedMax bounds the memory for deleted keys, in a folder whose names keep changing.
const deletedMax = 10_000

func (d *decoder[T]) add(names []string) {
	if d.hadValue == nil || len(d.hadValue) > len(names)+deletedMax {
		d.hadValue = map[string]bool{}
	}
	for _, name := range names {
		d.hadValue[name] = true
	}
}
