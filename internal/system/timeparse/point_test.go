package timeparse

import (
	"strings"
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	zone := time.FixedZone("", 3600)
	now := time.Date(2026, 12, 23, 12, 0, 0, 0, zone)
	for text, want := range map[string]string{
		"10m":                  "2026-12-23T11:50:00+01:00",
		"1d":                   "2026-12-22T12:00:00+01:00",
		"2h ago":               "2026-12-23T10:00:00+01:00",
		"2026-12-22T15:04":     "2026-12-22T15:04:00+01:00",
		"0s":                   "2026-12-23T12:00:00+01:00",
		"10 minutes ago":       "2026-12-23T11:50:00+01:00",
		"1 hour ago":           "2026-12-23T11:00:00+01:00",
		"2 days ago":           "2026-12-21T12:00:00+01:00",
		"2026-12-22 15:04:05":  "2026-12-22T15:04:05+01:00",
		"2026-12-22 15:04":     "2026-12-22T15:04:00+01:00",
		"2026-12-22":           "2026-12-22T00:00:00+01:00",
		"2026-12-22T15:04:05Z": "2026-12-22T15:04:05Z",
	} {
		got, err := ParseTime(text, now)
		if err != nil || got.Format(time.RFC3339) != want {
			t.Errorf("%q is %s, want %s: %v", text, got.Format(time.RFC3339), want, err)
		}
	}
	for _, text := range []string{"", "-10m", "soon", "1 moon ago", "x hours ago", "99999999999 days ago", "2026-13-01"} {
		if got, err := ParseTime(text, now); err == nil || !strings.Contains(err.Error(), "10 minutes ago") {
			t.Errorf("%q is %s: %v", text, got, err)
		}
	}
}

func TestParseTime_RefusesUnknownZones(t *testing.T) {
	for zone, known := range map[string]bool{"": true, "UTC": true, "Europe/Berlin": true, ":America/New_York": true, "Europe/Berln": false, "CET-1CEST": false,
		"UTC0": true, "GMT+00:00": true, "<+00>0": true, "JST-9": false, "GMT0BST": false,
	} {
		t.Setenv("TZ", zone)
		if _, err := ParseTime("2026-12-22 15:04", time.Now()); (err == nil) != known {
			t.Errorf("TZ=%s: %v", zone, err)
		}
		if _, err := ParseTime("2026-12-22T15:04:05Z", time.Now()); err != nil {
			t.Errorf("TZ=%s, with an offset: %v", zone, err)
		}
	}
}

func TestParsePoint_ReadsNumbersAsRevisions(t *testing.T) {
	now := time.Unix(1e9, 0)
	for text, want := range map[string]Point{"1200": {Revision: 1200}, "0": {Time: now}, "1s": {Time: now.Add(-time.Second)}} {
		if got, err := ParsePoint(text, now); got != want || err != nil {
			t.Errorf("%q is %+v, want %+v: %v", text, got, want, err)
		}
	}
}
