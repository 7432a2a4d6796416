package metric

import (
	"slices"
	"strings"
	"sync"
)

// Family holds metrics of one name with different labels. With creates a metric
// when its labels are first used; hot paths keep the result.
type Family[M any] struct {
	make func() *M // immutable

	mu struct {
		sync.RWMutex
		members map[string]*M // by the values of the labels
	}
}

func newFamily[M any](make func() *M) *Family[M] {
	f := &Family[M]{make: make}
	f.mu.members = map[string]*M{}
	return f
}

// separator cannot occur in text, so that no two lists of values join to one.
const separator = "\xff"

// With returns the metric with these values, one for each label.
func (f *Family[M]) With(values ...string) *M {
	if f == nil {
		return nil
	}
	key := strings.Join(values, separator)
	f.mu.RLock()
	m := f.mu.members[key]
	f.mu.RUnlock()
	if m != nil {
		return m
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if m := f.mu.members[key]; m != nil {
		return m
	}
	m = f.make()
	f.mu.members[key] = m
	return m
}

// Drop removes the metric with these values.
func (f *Family[M]) Drop(values ...string) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.mu.members, strings.Join(values, separator))
}

// Each calls yield with every metric, sorted by the values of the labels.
func (f *Family[M]) Each(yield func(values []string, m *M)) {
	if f == nil {
		return
	}
	f.mu.RLock()
	keys := make([]string, 0, len(f.mu.members))
	members := make(map[string]*M, len(f.mu.members))
	for key, m := range f.mu.members {
		keys = append(keys, key)
		members[key] = m
	}
	f.mu.RUnlock()

	slices.Sort(keys)
	for _, key := range keys {
		yield(strings.Split(key, separator), members[key])
	}
}
