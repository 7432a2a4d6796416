package queue

import (
	"testing"
	"time"
)

func FuzzParseReceipt(f *testing.F) {
	f.Add("7-60-1234567890123456789")
	for _, text := range []string{"", "1-1", "1-1-x", "0-1-1", "1-99999999-1", "1-1--1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := ParseReceipt(text); err == nil && (r.String() != text || r.ID < 1 || TTLOf(r) <= 0 || TTLOf(r) > TTLMax) {
			t.Errorf("%q is accepted as %v", text, r)
		}
	})
}

func TestBackOff_DoublesUpToTenMinutes(t *testing.T) {
	for attempts, want := range map[int64]time.Duration{1: time.Second, 4: 8 * time.Second, AttemptsMax: 10 * time.Minute} {
		if got := backOff(attempts); got != want {
			t.Errorf("after %d attempts: %v, want %v", attempts, got, want)
		}
	}
}

func TestBackOff_OutlastsAnHourWithTheDefaultAttempts(t *testing.T) {
	var total time.Duration
	for attempt := int64(1); attempt < AttemptsDefault; attempt++ {
		total += backOff(attempt)
	}
	if total <= time.Hour {
		t.Errorf("the last attempt begins after %v", total)
	}
}
