package main

import (
	"math"
	"testing"
)

func TestPairedRatio_IsTheGeometricMeanOfTheRounds(t *testing.T) {
	for _, c := range []struct {
		ours, theirs        []float64
		mean, standardError float64
	}{
		{[]float64{7, 70, 700}, []float64{10, 100, 1000}, 0.7, 0}, // the machine's speed cancels out
		{[]float64{1, 2}, []float64{2, 1}, 1, math.Ln2},
	} {
		var f figure
		f.Rounds[kvorumColumn], f.Rounds[baselineColumn] = c.ours, c.theirs
		if mean, standardError := f.pairedRatio(); !(math.Abs(mean-c.mean)+math.Abs(standardError-c.standardError) < 1e-9) {
			t.Errorf("%v beside %v: %v ± %v", c.ours, c.theirs, mean, standardError)
		}
	}
}
