package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// A value begins with the time of its put.
const (
	stampBytes = 8
	lastStamp  = math.MaxUint64 // marks the last put
)

var errMissingEvent = errors.New("the event did not arrive")

// watchBenchmark measures how long the events of its puts take to arrive.
type watchBenchmark struct {
	*benchmark
	epoch time.Time // stamps are relative to it

	acknowledged atomic.Int64 // number of successful puts
	watching     sync.WaitGroup
	mu           struct {
		sync.Mutex
		events loadStats
	}
}

// watch starts the watchers, and returns the function that puts keys.
func (b *benchmark) watch(ctx context.Context) (loadCall, finish, error) {
	if b.valueSize < stampBytes {
		return nil, nil, exit.BadArgsf("--value-size is %d, but must be at least %d: a value contains the time of its put", b.valueSize, stampBytes)
	}
	l := &watchBenchmark{benchmark: b, epoch: time.Now()}
	l.mu.events.Errors = map[string]int64{}

	// An interrupt ends the puts, but their events are still received.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var refused error
	for i := range b.watchers {
		events := b.client(i).Watch(ctx, b.prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		if refused = b.created(ctx, events); refused != nil {
			break
		}
		l.watching.Go(func() { l.receive(events) })
	}
	if refused != nil {
		cancel()
		l.watching.Wait()
		return nil, nil, refused
	}
	return l.put, func(ctx context.Context, result *loadResult) {
		defer cancel()
		l.finish(ctx, cancel)
		result.Kinds[kindEvent] = &l.mu.events
	}, nil
}

// created waits until the server has created a watch.
func (b *benchmark) created(ctx context.Context, events clientv3.WatchChan) error {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	select {
	case response := <-events:
		return response.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *watchBenchmark) put(ctx context.Context, r loadRequest) (string, error) {
	ctx, cancel := l.withTimeout(ctx)
	defer cancel()
	random := l.random(r)
	key := l.anyKey(random)
	value := l.stamped(uint64(r.Start.Sub(l.epoch)), random.Uint64())
	_, err := l.client(r.Caller).Put(ctx, key, value)
	if err == nil {
		l.acknowledged.Add(1)
	}
	return kindPut, err
}

// stamped returns a value that begins with stamp.
func (l *watchBenchmark) stamped(stamp, number uint64) string {
	var value strings.Builder
	value.Write(binary.BigEndian.AppendUint64(nil, stamp))
	value.WriteString(l.value(number)[stampBytes:])
	return value.String()
}

// receive counts the events of a watch until the last one, or until the watch
// ends.
func (l *watchBenchmark) receive(events clientv3.WatchChan) {
	var received loadStats
	var failed error
	for last := false; !last; {
		response, open := <-events
		if failed = response.Err(); !open || failed != nil {
			break
		}
		now := time.Now()
		for _, event := range response.Events {
			value := event.Kv.GetValue()
			if len(value) < stampBytes {
				continue // written by another client
			}
			stamp := binary.BigEndian.Uint64(value)
			if last = stamp == lastStamp; last {
				break
			}
			received.Latency.Add(now.Sub(l.epoch.Add(time.Duration(stamp))))
		}
	}
	missing := max(0, l.acknowledged.Load()-received.Latency.Count())

	l.mu.Lock()
	defer l.mu.Unlock()
	all := &l.mu.events
	all.Latency.Merge(&received.Latency)
	if missing > 0 {
		if failed == nil {
			failed = errMissingEvent
		}
		all.Failed += missing
		all.Errors[failed.Error()] += missing
	}
}

// finish waits until all watchers have received all events, but at most as long
// as a request may take. endWatches cancels the watches.
func (l *watchBenchmark) finish(ctx context.Context, endWatches func()) {
	ctx, cancel := l.withTimeout(ctx)
	defer cancel()
	if _, err := l.client(0).Put(ctx, l.key(0), l.stamped(lastStamp, 0)); err != nil {
		endWatches()
	}
	stop := context.AfterFunc(ctx, endWatches)
	defer stop()
	l.watching.Wait()
}
