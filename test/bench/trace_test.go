package main

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestRecorder_KeepsTheWindowsOfTheLongestWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r recorder
		var kept []window
		for _, longest := range []time.Duration{5, 90, 0, 7, 30, 6} {
			began := time.Now()
			time.Sleep(longest * time.Second)
			r.wrote(longest)
			time.Sleep(time.Second)
			r.wrote(longest / 2)
			kept = keepLongest(kept, r.finish(began, nil))
		}
		same := func(w window, longest time.Duration) bool { return w.longest == longest && w.at == longest*time.Second }
		if !slices.EqualFunc(kept, []time.Duration{90, 30, 7}, same) {
			t.Errorf("kept %v", kept)
		}
	})
}
