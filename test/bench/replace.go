package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

const (
	replaceValue = 4000 // bytes of a value

	// logPadding is a number of small puts after which etcd has truncated its log, as in any cluster that has run for a
	// while. Otherwise its new member would replay the transactions instead of receiving a snapshot.
	logPadding = 11_000
)

// replacement measures how quickly a new member receives the data, and how much disk space it needs for that.
func replacement(o options) *section {
	r := replacer{keys: load.Keys{Prefix: "/data/", Count: max(uint64(o.size*1e9/replaceValue), 10)}, objects: o.objects}
	return &section{
		Name: "replace", in: kubernetesGroup, cluster: true, apart: true, repeated: true,
		What:    fmt.Sprintf("a new member for %g GB of %s values, at %g puts/s", o.size, o.objects, o.rate),
		prepare: r.fill, steps: []step{r.replace},
	}
}

type replacer struct {
	keys    load.Keys
	objects string
}

// values returns a function that makes values. No two share their random part. It is not safe for concurrent use.
func (r replacer) values(seed byte) func() string {
	random, value := rand.NewChaCha8([32]byte{seed}), make([]byte, replaceValue)
	if r.objects == encrypted {
		return func() string {
			_, _ = random.Read(value) // never fails
			return string(value)
		}
	}
	const randomBytes = replaceValue / 3
	pod := load.PutPods{Value: replaceValue}.Values()
	return func() string {
		_, _ = random.Read(value[:randomBytes])
		copy(value[randomBytes:], pod())
		return string(value)
	}
}

// fill stores all values. Transactions take a fraction of the time of single puts.
func (r replacer) fill(ctx context.Context, h *target) error {
	const writers, batch = 4, 50
	client, err := clientTo(ctx, []*server{h.server})
	if err != nil {
		return err
	}
	defer client.Close()
	var taken atomic.Uint64
	g, writing := errgroup.WithContext(ctx)
	for w := range byte(writers) {
		g.Go(func() error {
			value := r.values(w)
			for end := taken.Add(batch); end-batch < r.keys.Count; end = taken.Add(batch) {
				var puts []clientv3.Op
				for n := end - batch; n < min(end, r.keys.Count); n++ {
					puts = append(puts, clientv3.OpPut(string(r.keys.Key(n)), value()))
				}
				if _, err := client.Txn(writing).Then(puts...).Commit(); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if _, err := fillUp(ctx, h.o, h.server, load.Put{Keys: load.Keys{Count: 100}, Value: 8}, logPadding); err != nil {
		return err
	}
	return awaitIdleWithin(ctx, 5*time.Minute, h.server)
}

// replace replaces a follower, or adds one to a single member, while puts go to the other members.
func (r replacer) replace(ctx context.Context, h *target) ([]measure, error) {
	ctx, cancel := context.WithTimeout(ctx, operationLimit)
	defer cancel()
	var leaving *server
	if len(h.others) > 0 {
		i, err := h.follower(ctx)
		if err != nil {
			return nil, err
		}
		if i < 0 {
			return nil, errors.New("the leader has changed")
		}
		leaving = h.others[i]
		h.others = slices.Delete(h.others, i, i+1)
		defer leaving.remove()
	}
	client, err := clientTo(ctx, h.all())
	if err != nil {
		return nil, err
	}
	defer client.Close()

	var measures []measure
	sending, stop := context.WithCancel(ctx)
	due := schedule(rand.New(rand.NewPCG(1, 2)), h.o.rate, operationLimit)
	var operator errgroup.Group
	operator.Go(func() (err error) {
		defer stop()
		if leaving != nil {
			err = h.dismiss(ctx, client, leaving)
		}
		if err == nil {
			measures, err = r.addVoter(ctx, h, client)
		}
		return err
	})
	var mu sync.Mutex // protects value
	value := r.values(100)
	puts := openLoop(sending, due, func(context.Context, int) error {
		call, cancel := context.WithTimeout(ctx, steadyTimeout) // the last puts outlast sending
		defer cancel()
		mu.Lock()
		next := value()
		mu.Unlock()
		_, err := client.Put(call, string(r.keys.Key(rand.Uint64N(r.keys.Count))), next)
		return err
	})
	if err := operator.Wait(); err != nil {
		return nil, err
	}
	if puts.failed > 0 {
		progress("%-15s %-7s the first failed put: %v", "replace", h.name, puts.firstError)
	}
	return append(measures, measure{name: "failed puts", unit: failures, value: float64(puts.failed)}), nil
}

// dismiss removes a running member from the cluster of s, and deletes its data.
func (s *server) dismiss(ctx context.Context, client *clientv3.Client, member *server) error {
	status, err := client.Status(ctx, member.url(member.client))
	if err == nil {
		err = s.removeMember(ctx, client, status.Header.MemberId)
	}
	member.remove()
	return err
}

// addVoter adds a member, and measures it until --seconds after its promotion.
func (r replacer) addVoter(ctx context.Context, h *target, client *clientv3.Client) ([]measure, error) {
	learner, id, err := h.startLearner(ctx)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	cpuBefore, beforeErr := h.cpu()
	h.others = append(h.others, learner)

	var peak int64
	sampling, stop := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for wait(sampling, 50*time.Millisecond) == nil {
			bytes, _ := learner.disk() // fails until the directory exists
			peak = max(peak, bytes)
		}
	})
	err = learner.promote(ctx, client, id)
	took := time.Since(began)
	cpuAfter, afterErr := h.cpu()
	if err = errors.Join(err, beforeErr, afterErr); err == nil {
		err = wait(ctx, h.o.duration())
	}
	stop()
	sampler.Wait()
	if err != nil {
		return nil, err
	}
	final, err := learner.disk()
	return []measure{
		durationMeasure("duration", took).withGoal(goal{Of: ofBoth, AtMost: 0.7}),
		durationMeasure("CPU time of all members", cpuAfter-cpuBefore),
		{name: "final disk of the new member", unit: byteCount, value: float64(final)},
		measure{name: "peak disk / final disk", unit: share, value: float64(max(peak, final)) / float64(final)}.withGoal(goal{Of: ofKvorum, AtMost: 1.1}),
	}, errors.Join(err, r.checkCount(ctx, learner))
}

// checkCount returns an error unless a member has all keys.
func (r replacer) checkCount(ctx context.Context, member *server) error {
	client, err := clientTo(ctx, []*server{member})
	if err != nil {
		return err
	}
	defer client.Close()
	response, err := client.Get(ctx, r.keys.Prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && response.Count != int64(r.keys.Count) {
		err = fmt.Errorf("the new member has %d of %d keys", response.Count, r.keys.Count)
	}
	return err
}
