package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	failoverMembers = 3
	failoverWriters = 6
	failoverCalm    = 2 * time.Second // before each failure, in which the members are complete
)

// failoverTimes measures how long writes stop after the leader has failed.
func failoverTimes(o options) *section {
	return &section{
		Name: "failover", members: failoverMembers,
		What: fmt.Sprintf("%d members with default settings, %d writers: how long writes stop after the leader has failed, %d times each", failoverMembers, failoverWriters, o.fails),
		steps: []step{
			func(ctx context.Context, h *target) ([]measure, error) {
				pauses, failed, err := h.failLeader(ctx, o.fails, [][]*server{h.all()}, func(s *server) error {
					_, err := s.stop(syscall.SIGTERM)
					return err
				}, (*server).start)
				return append(pauseMeasures("stopped", pauses, 0, 0), measure{name: "stopped, writes that failed", unit: number, value: float64(failed)}), err
			},
			func(ctx context.Context, h *target) ([]measure, error) {
				// One client that knows all members.
				pauses, _, err := h.failLeader(ctx, o.fails, [][]*server{h.all()}, func(s *server) error {
					_, err := s.stop(syscall.SIGKILL)
					return err
				}, (*server).start)
				return pauseMeasures("killed", pauses, 100*time.Millisecond, 250*time.Millisecond), err
			},
			func(ctx context.Context, h *target) ([]measure, error) {
				// A client for each member: calls to a silent one wait, whatever the others do.
				var each [][]*server
				for _, s := range h.all() {
					each = append(each, []*server{s})
				}
				signal := func(signal syscall.Signal) func(s *server) error {
					return func(s *server) error { return s.process.Process.Signal(signal) }
				}
				pauses, _, err := h.failLeader(ctx, o.fails, each, signal(syscall.SIGSTOP), signal(syscall.SIGCONT))
				return pauseMeasures("silent", pauses, 500*time.Millisecond, 0), err
			},
		},
	}
}

// all returns all members.
func (s *server) all() []*server { return append([]*server{s}, s.others...) }

// pauseMeasures returns the quantiles of pauses. goals are for p50 and p99; 0: none.
func pauseMeasures(how string, pauses []time.Duration, goals ...time.Duration) (all []measure) {
	if len(pauses) == 0 {
		return nil
	}
	slices.Sort(pauses)
	for i, q := range []int{50, 99} {
		m := durationMeasure(fmt.Sprintf("%s, p%d", how, q), pauses[(len(pauses)-1)*q/100])
		if goals[i] > 0 {
			m = m.withGoal(goal{Of: ofKvorum, AtMost: micros(goals[i])})
		}
		all = append(all, m)
	}
	return append(all, durationMeasure(how+", longest", pauses[len(pauses)-1]))
}

// failLeader lets the leader fail a number of times while clients write, each to a
// group of members, and returns how long no write succeeded each time, and how many failed.
func (h *target) failLeader(ctx context.Context, times int, clients [][]*server, fail, repair func(*server) error) (pauses []time.Duration, failed int, err error) {
	ctx, stop := context.WithCancel(ctx)
	var w successes
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for i := range failoverWriters {
		client, err := clientTo(ctx, clients[i%len(clients)])
		if err != nil {
			return nil, 0, err
		}
		running.Go(func() {
			defer client.Close()
			w.write(ctx, client, fmt.Sprint("failover/", i))
		})
	}
	for range times {
		if err := wait(ctx, failoverCalm); err != nil {
			return pauses, failed, err
		}
		lead, err := leader(ctx, h.all())
		if err != nil {
			return pauses, failed, err
		}
		w.begin()
		if err := fail(lead); err != nil {
			return pauses, failed, err
		}
		if err := wait(ctx, failoverCalm); err != nil { // longer than the election timeout, but etcd may take more
			return pauses, failed, err
		}
		pause, errs, err := w.end(ctx)
		if err := errors.Join(err, repair(lead)); err != nil {
			return pauses, failed, err
		}
		pauses, failed = append(pauses, pause), failed+errs
		progress("%-15s %-7s writes stopped for %v", "failover", h.name, pause.Round(time.Millisecond))
		for _, s := range h.all() {
			if err := s.healthy(ctx); err != nil {
				return pauses, failed, err
			}
		}
	}
	return pauses, failed, nil
}

func clientTo(ctx context.Context, members []*server) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Context: ctx, Endpoints: urls(members), TLS: members[0].trust(), Logger: zap.NewNop()})
}

// urls returns the client URLs of members.
func urls(members []*server) (all []string) {
	for _, s := range members {
		all = append(all, s.url(s.client))
	}
	return all
}

// successes records when writes succeed.
type successes struct {
	sync.Mutex
	last    time.Time
	longest time.Duration // between two successes since begin
	failed  int           // writes since begin
}

// write puts a key again and again until ctx ends. After an error it tries again at once.
func (s *successes) write(ctx context.Context, c *clientv3.Client, key string) {
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := c.Put(call, key, "value")
		cancel()
		if err != nil {
			s.Lock()
			s.failed++
			s.Unlock()
			_ = wait(ctx, time.Millisecond)
			continue
		}
		s.add()
	}
}

// add records a write that has just succeeded.
func (s *successes) add() {
	s.Lock()
	defer s.Unlock()
	now := time.Now()
	s.longest = max(s.longest, now.Sub(cmp.Or(s.last, now)))
	s.last = now
}

func (s *successes) begin() {
	s.Lock()
	defer s.Unlock()
	s.longest, s.failed = 0, 0
}

// end waits until writes succeed again, and returns how long they did not, and how many failed.
func (s *successes) end(ctx context.Context) (pause time.Duration, failed int, err error) {
	for {
		s.Lock()
		resumed, longest, failed := time.Since(s.last) < 100*time.Millisecond, s.longest, s.failed
		s.Unlock()
		if resumed {
			return longest, failed, nil
		}
		if err := wait(ctx, 10*time.Millisecond); err != nil {
			return 0, 0, err
		}
	}
}
