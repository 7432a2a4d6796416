package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// memory is resident memory in bytes. The kernel can reclaim file-backed pages, such as the program and etcd's
// database, but not anonymous ones.
type memory struct{ anonymous, fileBacked float64 }

// measures returns both parts. The format has a %s for their names.
func (m memory) measures(format string) []measure {
	return []measure{
		{name: fmt.Sprintf(format, "anonymous memory"), unit: byteCount, value: m.anonymous},
		{name: fmt.Sprintf(format, "file-backed memory"), unit: byteCount, value: m.fileBacked},
	}
}

// memberMemory returns the mean memory of the members.
func (s *server) memberMemory() (mean memory, err error) {
	all := s.all()
	for _, member := range all {
		total, errTotal := member.resident()
		anonymous, errAnonymous := member.procNumber("status", "RssAnon")
		mean.anonymous += float64(anonymous<<10) / float64(len(all))
		mean.fileBacked += float64(total-anonymous<<10) / float64(len(all))
		err = errors.Join(err, errTotal, errAnonymous)
	}
	return mean, err
}

// settledMemory is a step that measures the memory once it has stopped changing.
func settledMemory(format string) step {
	return func(ctx context.Context, h *target) ([]measure, error) {
		_, errSteady := h.steadyMemory(ctx)
		m, err := h.memberMemory()
		return m.measures(format), errors.Join(errSteady, err)
	}
}

// smallStore measures the memory of members with few keys under steady puts.
func smallStore(o options) *section {
	keys := o.keys / 5
	turn := func(ctx context.Context, h *target) ([]measure, error) {
		r, err := h.runSteadily(ctx, putRequest)
		if err != nil {
			return nil, err
		}
		m, err := h.memberMemory()
		return m.measures(fmt.Sprintf("%s keys at %g puts/s, %%s", grouped(int(keys)), o.rate)), errors.Join(r.firstError, err)
	}
	return &section{
		Name: "small", in: manualGroup, members: 3, mutual: true, repeated: true,
		What: "three members with a small store", steps: []step{turn},
		prepare: func(ctx context.Context, h *target) error {
			h.o.keys = keys
			return storeKeys(ctx, h)
		},
	}
}

// burst measures the peak memory while both servers take the same number of puts, each as fast as it can. With
// compaction, each tenth of the puts ends by removing the history before it.
func burst(o options, name string, compaction bool) *section {
	const parts = 10
	write := func(ctx context.Context, h *target, c *clientv3.Client) error {
		each := int64(o.big / parts)
		for part := range int64(parts) {
			how := load.Options{Conns: o.conns, Streams: o.streams, Seed: uint64(part), Requests: each}
			_, err := h.run(ctx, load.Put{Keys: load.Keys{Count: o.keys}, Value: o.value}, how)
			if err == nil && compaction && part > 0 {
				_, err = c.Compact(ctx, part*each)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	turn := func(ctx context.Context, h *target) ([]measure, error) {
		began := time.Now()
		peak, err := h.peakMemory(ctx, func() error {
			return h.asRoot(ctx, func(c *clientv3.Client) error { return write(ctx, h, c) })
		})
		rate := measure{name: "puts", unit: perSecond, value: float64(o.big) / time.Since(began).Seconds()}
		return append(peak.measures("peak of %s"), rate), err
	}
	what := grouped(int(o.big)) + " puts without compaction"
	if compaction {
		what = grouped(int(o.big)) + " puts with compaction"
	}
	return &section{Name: name, in: manualGroup, members: 3, apart: true, What: what, steps: []step{turn}}
}

// peakMemory samples memberMemory during some work, and returns the maximum of each part.
func (s *server) peakMemory(ctx context.Context, work func() error) (peak memory, err error) {
	sampling, stop := context.WithCancel(ctx)
	var sampler errgroup.Group
	sampler.Go(func() error {
		for {
			m, err := s.memberMemory()
			peak = memory{max(peak.anonymous, m.anonymous), max(peak.fileBacked, m.fileBacked)}
			if err != nil || wait(sampling, 50*time.Millisecond) != nil {
				return err
			}
		}
	})
	err = work()
	stop()
	err = errors.Join(err, sampler.Wait())
	return peak, err
}
