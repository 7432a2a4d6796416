package timeparse

import (
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "30": 30 * time.Second, "0.5": time.Second / 2, "-1": -time.Second, "1m30s": 90 * time.Second,
		"1d": day, "1.5d": 36 * time.Hour, "1d12h": 36 * time.Hour, "2w": 14 * day, "1w1d1s": 8*day + time.Second,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q is %v, want %v: %v", text, got, want, err)
		}
	}
	for _, text := range []string{"", "d", "1d5", "1h1d", "1d-1h", "-1d", "NaN", "Inf", "1e10", "999999d", "106751d24h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is %v", text, got)
		}
	}
}

// FuzzParse checks that a duration in Go's syntax keeps its meaning, that days never overflow, and that a point is
// either a revision or a time.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"0", "17", "-1.5h", "1w2d3h", "106751d23h", "2 days ago", "2026-12-22 15:04"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseDuration(text)
		if want, goErr := time.ParseDuration(text); goErr == nil && (err != nil || got != want) {
			t.Errorf("%q is %v, want %v: %v", text, got, want, err)
		}
		if err == nil && got < 0 && text[0] != '-' {
			t.Errorf("%q is %v", text, got)
		}
		if p, _ := ParsePoint(text, time.Unix(1e9, 0)); p.Revision < 0 || (p.Revision > 0 && !p.Time.IsZero()) {
			t.Errorf("%q is %+v", text, p)
		}
	})
}
