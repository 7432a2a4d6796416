package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// dial returns a client without a user.
func (s *server) dial(ctx context.Context) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{s.url(s.client)}, TLS: s.trust(), Logger: zap.NewNop()})
}

// sharedConnection measures the latency of events and small reads on a connection on which
// other calls fetch the whole store. It uses the client library that most programs use, because
// its buffers are a part of what delays an event.
func sharedConnection(o options) *section {
	const readers, keys, interval = 10, 20_000, 20 * time.Millisecond
	stored := load.Keys{Prefix: "stored", Count: keys}
	return &section{Name: "shared", What: fmt.Sprintf("a connection with %d readers of the whole store and a watcher", readers), steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			if _, err := fillUp(ctx, h.o, h.server, load.Put{Keys: stored, Value: h.o.value}, keys); err != nil {
				return nil, err
			}
			shared, err := h.dial(ctx)
			if err != nil {
				return nil, err
			}
			defer shared.Close()
			other, err := h.dial(ctx)
			if err != nil {
				return nil, err
			}
			defer other.Close()

			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			var calls sync.WaitGroup
			defer calls.Wait()
			defer cancel()
			var bytes atomic.Int64
			failed := make(chan error, readers+2)
			for range readers {
				calls.Go(func() {
					for ctx.Err() == nil {
						r, err := shared.Get(ctx, stored.Prefix, clientv3.WithPrefix())
						if err != nil {
							failed <- err
							return
						}
						bytes.Add(int64(len(r.Kvs) * h.o.value))
					}
				})
			}
			var events, gets histogram.Histogram
			watch := shared.Watch(ctx, "event")
			calls.Go(func() {
				for r := range watch {
					for _, e := range r.Events {
						sent := int64(binary.BigEndian.Uint64(e.Kv.Value))
						events.Add(time.Duration(time.Now().UnixNano() - sent))
					}
				}
			})
			calls.Go(func() {
				for ctx.Err() == nil {
					began := time.Now()
					if _, err := shared.Get(ctx, "event"); err != nil {
						failed <- err
						return
					}
					gets.Add(time.Since(began))
					_ = wait(ctx, interval)
				}
			})

			if err := wait(ctx, time.Second); err != nil { // the client adapts its windows
				return nil, err
			}
			before, began := bytes.Load(), time.Now()
			duration := max(5*time.Second, time.Duration(h.o.seconds*float64(time.Second)))
			for time.Since(began) < duration {
				value := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
				if _, err := other.Put(ctx, "event", string(value)); err != nil {
					return nil, err
				}
				if err := wait(ctx, interval); err != nil {
					return nil, err
				}
			}
			rate := float64(bytes.Load()-before) / time.Since(began).Seconds()
			cancel()
			calls.Wait()
			select {
			case err := <-failed:
				if !errors.Is(err, context.Canceled) {
					return nil, err
				}
			default:
			}
			return []measure{
				measure{name: "values read per second", unit: byteCount, value: rate}.withGoal(goal{Of: ofBoth, AtLeast: 1.2}),
				durationMeasure("event, p50", events.Quantile(0.5)),
				durationMeasure("event, p99", events.Quantile(0.99)).withGoal(goal{Of: ofBoth, AtMost: 0.6}),
				durationMeasure("event, latest", events.Max()),
				durationMeasure("get of one key, p50", gets.Quantile(0.5)),
				durationMeasure("get of one key, p99", gets.Quantile(0.99)),
			}, nil
		},
	}}
}
