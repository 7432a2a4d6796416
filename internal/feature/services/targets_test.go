package services

import "testing"

func TestTargets_ScaleUnequalWeights(t *testing.T) {
	for weights, want := range map[[2]int]int{{100, 100}: 1, {100, 1}: 256, {1, 256}: 255, {1000, 5}: 65, {65535, 1}: 1} {
		s := Service{Routed: []Instance{{Addr: "a:1", Weight: weights[0]}, {Addr: "b:1", Weight: weights[1]}}}
		if got := s.Targets("").WeightFactor; got != want {
			t.Errorf("%v: the factor is %d, want %d", weights, got, want)
		}
	}
}

func TestTargets_AreComputedOnce(t *testing.T) {
	s := Service{Instances: []Instance{{Addr: "10.0.0.1:80", Host: "10.0.0.1", Tags: []string{"Prod"}}}}
	s.Routed = s.Instances
	allocations := testing.AllocsPerRun(10, func() {
		if len(s.Targets("prod").V4) != 1 || s.Targets("none") != nil {
			t.Error("the targets are wrong")
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations for each query", allocations)
	}
}
