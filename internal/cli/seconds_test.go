package cli

import "testing"

func TestSeconds_AcceptsNumbersAndDurations(t *testing.T) {
	for text, want := range map[string]seconds{"10": 10, "10s": 10, "2m": 120, "-1": -1, "1500ms": 0, "soon": 0, "": 0} {
		var got seconds
		if err := got.Set(text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %d and %v, want %d", text, got, err, want)
		}
	}
}
