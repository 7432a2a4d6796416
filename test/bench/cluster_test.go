//go:build process

package main

import (
	"math"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/test/bench/internal/kube"
)

// startSecure starts members of kvorum with mTLS.
func startSecure(t *testing.T, members int) *server {
	t.Helper()
	secure, err := newCertificate(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	p := product{name: "kvorum", binary: process.Binary(t), secure: secure, mutual: true}
	s, err := newServer(t.Context(), p, t.TempDir(), members)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.remove)
	return s
}

func TestSteady_CountsTheWorkOfThreeMembers(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	h := newTarget(options{rate: 100, seconds: 1, value: 1000, big: 100}, startSecure(t, 3))
	r, err := h.runSteadily(t.Context(), putRequest)
	if err != nil {
		t.Fatal(err)
	}
	// On a busy machine an election may fail some requests. Each of the others is sent to a follower.
	least := float64(100-r.failed) / 100 * 1000
	if r.latency.Count() != 100 || r.failed == 100 || r.each.peerBytes < least {
		t.Errorf("%d requests, %d failed (%v), each %+v", r.latency.Count(), r.failed, r.firstError, r.each)
	}
}

func TestKubernetes_RunsAfterAnAbortedStep(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	ctx, s := t.Context(), startSecure(t, 1)
	c, err := kube.Connect([]string{s.client}, s.trust(), kube.Model{Minor: 37, Encrypted: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	client, err := s.dial(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	step := func(nodes int, duration, limit time.Duration) *kube.Result {
		t.Helper()
		if err := c.Resize(ctx, nodes); err != nil {
			t.Fatal(err)
		}
		pods, err := client.Get(ctx, "/registry/pods/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || pods.Count != int64(nodes*kube.PodsPerNode) {
			t.Fatalf("pods of %d nodes: %v, %v", nodes, pods, err)
		}
		r, err := c.Run(ctx, duration, limit)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	// No write is this fast, so the step ends after a hundredth of its 10,000 writes.
	if r := step(500, time.Minute, time.Nanosecond); r.Overload == nil || r.Writes.Count() <= 100 {
		t.Errorf("%d writes, overload: %v", r.Writes.Count(), r.Overload)
	}
	// 400 nodes send 160 requests per second. Each of the 12 connections may round up.
	r := step(400, 3*time.Second, time.Minute)
	requests := r.Writes.Count() + r.Gets.Count()
	if r.Overload != nil || requests < 480 || requests > 492 || r.Cached.Count() == 0 || r.Comparison == 0 || r.Restart == 0 {
		t.Errorf("%d requests, %d gets, %d reads from caches, comparison in %v, restart in %v, overload: %v",
			requests, r.Gets.Count(), r.Cached.Count(), r.Comparison, r.Restart, r.Overload)
	}
}

func TestLarge_SurvivesEachOperation(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	o := options{size: 0.002, objects: compressible, rate: 50, seconds: 0.2, conns: 1, streams: 4, big: 100}
	h := newTarget(o, startSecure(t, 3))
	first := urls(h.all())
	values := map[string]float64{}
	for _, step := range largeStore(o).steps {
		measures, err := step(t.Context(), h)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range measures {
			values[m.name] = m.value
		}
	}
	for _, name := range []string{"killed leader, elections", "killed leader, longest pause of writes", "replacement, duration", "backup, duration"} {
		if values[name] == 0 {
			t.Errorf("no %q in %v", name, values)
		}
	}
	added := slices.DeleteFunc(urls(h.all()), func(url string) bool { return slices.Contains(first, url) })
	if len(h.all()) != 3 || len(added) != 1 {
		t.Errorf("the members were %v, and are %v", first, urls(h.all()))
	}
}

func TestPair_MeasuresBothVersions(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	o := options{pair: true, alone: true, uses: "update:2,batch,job:2", rounds: 1, seconds: 0.1, value: 10, programs: t.TempDir()}
	kvorum := product{name: "kvorum", binary: process.Binary(t)}
	baseline := product{name: baselineName, column: baselineColumn, binary: kvorum.binary}
	s := applicationSections(o)[0]
	if err := s.compare(t.Context(), o, [2]product{kvorum}, &baseline, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	if len(s.Figures) != 3*4 {
		t.Errorf("want a rate, two CPU times and the memory for each use, got:%s", s.markdown("kvorum", ""))
	}
	for _, f := range s.Figures {
		if ratio, _ := f.pairedRatio(); !(ratio > 0) || math.IsInf(ratio, 0) {
			t.Errorf("%s has the ratio %v: %v", f.Name, ratio, f.Rounds)
		}
	}
}
