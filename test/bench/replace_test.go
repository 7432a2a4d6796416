//go:build process

package main

import (
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestReplace_AddsAndThenReplacesAMember(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	o := options{size: 0.002, objects: compressible, rate: 50, seconds: 0.1, conns: 1, streams: 64, big: 100}
	h, s := newTarget(o, startSecure(t, 1)), replacement(o)
	if err := s.prepare(t.Context(), h); err != nil {
		t.Fatal(err)
	}
	var previous *server
	for range 2 {
		measures, err := s.steps[0](t.Context(), h)
		if err != nil {
			t.Fatal(err)
		}
		if len(h.others) != 1 || h.others[0] == previous || measures[0].value == 0 {
			t.Fatalf("the members are %v, and the results %v", urls(h.all()), measures)
		}
		previous = h.others[0]
	}
}
