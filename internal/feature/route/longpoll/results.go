package longpoll

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Results shares values that are expensive to build, such as encoded responses, between requests. One change wakes all
// pollers of a subject. Without sharing, each would build and hold its own copy of the same response.
//
// The requests for one key run one at a time: the first builds the value, and the others find it. Only a few values with
// different keys are built at a time.
type Results[T any] struct {
	builds semaphore // immutable

	mu    sync.Mutex
	byKey map[string]*shared[T]
	bytes int // total size of all values
}

// shared is the value for one key.
type shared[T any] struct {
	key  string    // immutable
	lock semaphore // immutable; capacity 1

	// Under Results.mu.
	requests int
	value    *T // nil: there is none
	bytes    int
	expiry   *time.Timer // drops value after resultLife
}

const (
	buildsMax = 4 // maximum number of concurrent builds

	// resultLife is how long a value is shared. It is shorter than a restore, after which revisions prove nothing.
	resultLife = 2 * time.Second

	// resultBytesMax is the total size above which the values without requests are dropped early.
	resultBytesMax = 32 << 20
	resultOverhead = 512 // counted for each value, besides its key and size

	semaphoreTimeout = 30 * time.Second // limits the wait for a semaphore
)

// NewResults returns Results without values.
func NewResults[T any]() *Results[T] {
	return &Results[T]{builds: make(semaphore, buildsMax), byKey: map[string]*shared[T]{}}
}

// Get returns the recent value for a key if it is usable. Otherwise it calls build, which returns a new value and its
// size, and own is true. Values are shared, and must not be changed.
func (rs *Results[T]) Get(
	ctx context.Context, key string, usable func(T) bool, build func() (value T, bytes int, err error),
) (value T, own bool, err error) {
	s := rs.enter(key)
	defer rs.leave(s)
	if err := s.lock.take(ctx); err != nil {
		return value, false, err
	}
	defer s.lock.release()
	rs.mu.Lock()
	recent := s.value
	rs.mu.Unlock()
	if recent != nil && usable(*recent) {
		return *recent, false, nil
	}

	if err := rs.builds.take(ctx); err != nil {
		return value, false, err
	}
	defer rs.builds.release()
	value, bytes, err := build()
	if err == nil {
		rs.store(s, value, bytes)
	}
	return value, true, err
}

func (rs *Results[T]) enter(key string) *shared[T] {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	s := rs.byKey[key]
	if s == nil {
		s = &shared[T]{key: key, lock: make(semaphore, 1)}
		rs.byKey[key] = s
	}
	s.requests++
	return s
}

func (rs *Results[T]) leave(s *shared[T]) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	s.requests--
	if s.requests == 0 && s.value == nil {
		delete(rs.byKey, s.key)
	}
}

func (rs *Results[T]) store(s *shared[T], value T, bytes int) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.drop(s)
	s.value, s.bytes = &value, resultOverhead+len(s.key)+bytes
	rs.bytes += s.bytes
	var expiry *time.Timer
	expiry = time.AfterFunc(resultLife, func() {
		rs.mu.Lock()
		defer rs.mu.Unlock()
		if s.expiry == expiry {
			rs.drop(s)
		}
	})
	s.expiry = expiry
	if rs.bytes <= resultBytesMax {
		return
	}
	for _, other := range rs.byKey {
		if other.requests == 0 {
			rs.drop(other)
		}
	}
}

// drop removes the value for a key, if there is one. rs.mu is held.
func (rs *Results[T]) drop(s *shared[T]) {
	if s.value == nil {
		return
	}
	s.expiry.Stop()
	rs.bytes -= s.bytes
	s.value, s.bytes, s.expiry = nil, 0, nil
	if s.requests == 0 {
		delete(rs.byKey, s.key)
	}
}

// A semaphore limits concurrent requests.
type semaphore chan struct{}

func (s semaphore) take(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, semaphoreTimeout)
	defer cancel()
	select {
	case s <- struct{}{}:
		return nil
	case <-limited.Done():
		return cmp.Or(ctx.Err(), error(kvstore.Errorf(http.StatusServiceUnavailable,
			"the store has not served earlier polls within %v: retry, or use another member", semaphoreTimeout)))
	}
}

func (s semaphore) release() { <-s }
