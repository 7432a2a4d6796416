package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

const (
	largeValue     = 15_000 // bytes of an object
	largeSizeMax   = 50     // GB; with its history, the store must fit into the quota
	operationLimit = time.Hour
)

// largeStore measures what the operations on three members with many objects cost a steady load of puts.
func largeStore(o options) *section {
	l := &large{keys: load.Keys{Prefix: "/registry/pods/", Count: max(uint64(o.size*1e9/largeValue), 10)}}
	return &section{
		Name: "large", in: kubernetesGroup, members: 3, mutual: true, apart: true,
		What: fmt.Sprintf("three members with %g GB of %s objects, at %g puts/s", o.size, o.objects, o.rate),
		steps: []step{
			l.fill,
			l.during(operation{name: "undisturbed", reference: true, do: func(ctx context.Context, h *target, _ *clientv3.Client) error {
				return wait(ctx, o.stepDuration())
			}}),
			l.during(operation{name: "restart", do: restartFollower}),
			l.during(operation{name: "killed leader", do: killLeader, pauseGoal: time.Second}),
			l.during(operation{name: "replacement", do: replaceFollower, durationGoal: 10 * time.Minute}),
			l.during(operation{name: "compaction", do: compactAll}),
			l.during(operation{name: "backup", do: backUp}),
		},
	}
}

// large is what the steps of largeStore share. One server runs all steps before the next one starts.
type large struct {
	keys  load.Keys
	value func() []byte
	tail  time.Duration // the p99 latency of the reference
}

// fill stores all objects, and replaces a tenth of them, so that there is history to compact.
func (l *large) fill(ctx context.Context, h *target) ([]measure, error) {
	puts := func(order load.Order) load.Load { return load.PutPods{Keys: l.keys, Value: largeValue, Order: order} }
	l.value = load.PutPods{Value: largeValue}.Values()
	if h.o.objects == encrypted {
		puts = func(order load.Order) load.Load { return load.Put{Keys: l.keys, Value: largeValue, Order: order} }
		l.value = func() []byte { return randomValue(largeValue) }
	}
	result, err := fillUp(ctx, h.o, h.server, puts(load.Scattered), l.keys.Count)
	if err == nil {
		_, err = fillUp(ctx, h.o, h.server, puts(load.Random), l.keys.Count/10)
	}
	if err != nil {
		return nil, err
	}
	errIdle := awaitIdleWithin(ctx, 5*time.Minute, h.server) // leftover work would slow the reference
	memory, errMemory := h.memberMemory()
	disk, errDisk := h.disk()
	return append([]measure{
		{name: "objects stored", unit: perSecond, value: result.Rate()},
		{name: "disk of a member", unit: byteCount, value: float64(disk)},
	}, memory.measures("%s")...), errors.Join(errIdle, errMemory, errDisk)
}

// operation is something that happens to a cluster under load.
type operation struct {
	name      string
	reference bool // the others are compared with it

	// do returns when the operation is complete. client is that of the load.
	do func(ctx context.Context, h *target, client *clientv3.Client) error

	// Upper bounds; 0: none.
	durationGoal, pauseGoal time.Duration
}

// during returns a step that measures the puts during an operation, and for --seconds after it.
func (l *large) during(op operation) step {
	return func(ctx context.Context, h *target) ([]measure, error) {
		ctx, cancel := context.WithTimeout(ctx, operationLimit)
		defer cancel()
		client, err := clientTo(ctx, h.all())
		if err != nil {
			return nil, err
		}
		defer client.Close()
		before, err := client.Get(ctx, "/")
		if err != nil {
			return nil, err
		}

		var took, longestPause time.Duration
		var puts *steadyResult
		err = h.traced(ctx, strings.ReplaceAll(op.name, " ", "-"), func(wrote func(time.Duration)) error {
			writes := successes{last: time.Now()}
			sending, stop := context.WithCancel(ctx)
			var operator errgroup.Group
			due := schedule(rand.New(rand.NewPCG(1, 2)), h.o.rate, operationLimit)
			operator.Go(func() (err error) {
				defer stop()
				began := time.Now()
				if err := op.do(ctx, h, client); err != nil {
					return fmt.Errorf("%s: %w", op.name, err)
				}
				took = time.Since(began)
				if err = wait(ctx, h.o.duration()); err == nil {
					longestPause, _, err = writes.end(ctx)
				}
				return err
			})
			puts = openLoop(sending, due, func(context.Context, int) error {
				call, cancel := context.WithTimeout(ctx, steadyTimeout) // the last puts outlast sending
				defer cancel()
				began := time.Now()
				_, err := client.Put(call, string(l.keys.Key(rand.Uint64N(l.keys.Count))), string(l.value()))
				if err == nil {
					writes.add()
				}
				wrote(time.Since(began))
				return err
			})
			return operator.Wait()
		})
		if err != nil {
			return nil, err
		}
		after, err := client.Get(ctx, l.keys.Prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return nil, err
		}
		if after.Count != int64(l.keys.Count) {
			return nil, fmt.Errorf("%s: %d of %d objects are left", op.name, after.Count, l.keys.Count)
		}
		if puts.failed > 0 {
			progress("%-15s %-7s %s: the first failed put: %v", "large", h.name, op.name, puts.firstError)
		}
		return l.measures(op, took, longestPause, puts, after.Header.RaftTerm-before.Header.RaftTerm), nil
	}
}

func (l *large) measures(op operation, took, longestPause time.Duration, puts *steadyResult, terms uint64) (all []measure) {
	add := func(name string, u unit, value, atMost float64) {
		m := measure{name: op.name + ", " + name, unit: u, value: value}
		if atMost > 0 {
			m = m.withGoal(goal{Of: ofKvorum, AtMost: atMost})
		}
		all = append(all, m)
	}
	tail := puts.latency.Quantile(0.99)
	if op.reference {
		l.tail = tail
	} else {
		add("duration", microseconds, micros(took), micros(op.durationGoal))
		add("p99 latency / undisturbed", share, float64(tail)/float64(l.tail), 0)
	}
	add("p99 latency", microseconds, micros(tail), 0)
	add("p99.9 latency", microseconds, micros(puts.latency.Quantile(0.999)), 0)
	add("longest pause of writes", microseconds, micros(longestPause), micros(op.pauseGoal))
	add("failed puts", failures, float64(puts.failed), 0)
	add("elections", failures, float64(terms), 0)
	return all
}

// follower returns the index in others of a member that is not the leader.
func (s *server) follower(ctx context.Context) (int, error) {
	lead, err := leader(ctx, s.all())
	return slices.IndexFunc(s.others, func(other *server) bool { return other != lead }), err
}

// serving waits until the member answers a linearizable read, and so has caught up.
func (s *server) serving(ctx context.Context) error {
	return s.poll(ctx, 20*time.Millisecond, func() error {
		_, err := load.Head(ctx, load.Options{Addr: s.client, TLS: s.trust()})
		return err
	})
}

// bounce stops a member with a signal, starts it after a delay, and waits until it serves.
func (s *server) bounce(ctx context.Context, signal syscall.Signal, delay time.Duration) error {
	if _, err := s.stop(signal); err != nil {
		return err
	}
	if err := errors.Join(wait(ctx, delay), s.start()); err != nil {
		return err
	}
	return s.serving(ctx)
}

func restartFollower(ctx context.Context, h *target, _ *clientv3.Client) error {
	i, err := h.follower(ctx)
	if err != nil {
		return err
	}
	return h.others[i].bounce(ctx, syscall.SIGTERM, 0)
}

// killLeader keeps the leader down for long enough that the others must elect a new one.
func killLeader(ctx context.Context, h *target, _ *clientv3.Client) error {
	lead, err := leader(ctx, h.all())
	if err != nil {
		return err
	}
	return lead.bounce(ctx, syscall.SIGKILL, failoverCalm)
}

// replaceFollower destroys a follower with its data, removes it, adds a learner at a new address, and promotes it.
func replaceFollower(ctx context.Context, h *target, client *clientv3.Client) error {
	i, err := h.follower(ctx)
	if err != nil {
		return err
	}
	lost := h.others[i]
	status, err := client.Status(ctx, lost.url(lost.client))
	if err != nil {
		return err
	}
	lost.remove()
	h.others = slices.Delete(h.others, i, i+1)
	client.SetEndpoints(urls(h.all())...)
	if err := h.removeMember(ctx, client, status.Header.MemberId); err != nil {
		return err
	}

	learner, id, err := h.startLearner(ctx)
	if err != nil {
		return err
	}
	learner.number = lost.number
	h.others = append(h.others, learner)
	err = learner.promote(ctx, client, id)
	client.SetEndpoints(urls(h.all())...)
	return err
}

// removeMember removes a member from the cluster of s.
func (s *server) removeMember(ctx context.Context, client *clientv3.Client, id uint64) error {
	err := s.poll(ctx, 500*time.Millisecond, func() error {
		_, err := client.MemberRemove(ctx, id)
		return except(err, rpctypes.ErrMemberNotFound)
	})
	if err != nil {
		return fmt.Errorf("remove the member: %w", err)
	}
	return nil
}

// promote makes the learner s a voter as soon as the leader allows it, and waits until it serves.
func (s *server) promote(ctx context.Context, client *clientv3.Client, id uint64) error {
	err := s.poll(ctx, 50*time.Millisecond, func() error {
		_, err := client.MemberPromote(ctx, id)
		return except(err, rpctypes.ErrMemberNotLearner)
	})
	if err != nil {
		return err
	}
	return s.serving(ctx)
}

// except returns err, unless it is the one that reports that an earlier attempt has succeeded.
func except(err, done error) error {
	if errors.Is(err, done) {
		return nil
	}
	return err
}

// compactAll compacts the whole history, and waits until a member has removed it.
func compactAll(ctx context.Context, _ *target, client *clientv3.Client) error {
	head, err := client.Get(ctx, "/")
	if err == nil {
		_, err = client.Compact(ctx, head.Header.Revision, clientv3.WithCompactPhysical())
	}
	return err
}

// backUp reads a snapshot from a follower. It discards the bytes: a backup is written to another machine's disk.
func backUp(ctx context.Context, h *target, _ *clientv3.Client) error {
	i, err := h.follower(ctx)
	if err != nil {
		return err
	}
	return h.others[i].asRoot(ctx, func(c *clientv3.Client) error {
		snapshot, err := c.Snapshot(ctx)
		if err != nil {
			return err
		}
		defer snapshot.Close()
		_, err = io.Copy(io.Discard, snapshot)
		return err
	})
}
