package timeparse

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const timeHelp = `"2026-12-22 15:04", 2026-12-22T15:04:05Z, "10 minutes ago" or 10m`

// PointHelp describes what ParsePoint accepts, for help texts and errors.
const PointHelp = "a revision, or a time such as " + timeHelp

// A Point is a revision or, if that is 0, a time.
type Point struct {
	Revision int64
	Time     time.Time
}

// ParsePoint parses a positive number as a revision, and anything else as a time.
func ParsePoint(text string, now time.Time) (Point, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return Point{Revision: n}, nil
	}
	t, err := ParseTime(text, now)
	return Point{Time: t}, err
}

var units = map[string]time.Duration{
	"second": time.Second, "minute": time.Minute, "hour": time.Hour, "day": day, "week": week,
}

// ParseTime parses a time as people write it. Times without a zone are local.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if ago, err := ParseWithUnit(strings.TrimSuffix(text, " ago")); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	if words := strings.Fields(text); len(words) == 3 && words[2] == "ago" {
		n, err := strconv.ParseUint(words[0], 10, 31)
		if unit, known := units[strings.TrimSuffix(words[1], "s")]; err == nil && known {
			return now.Add(-time.Duration(n) * unit), nil
		}
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}
	if err := checkTimeZone(); err != nil {
		return time.Time{}, err
	}
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a valid time: use %s", text, timeHelp)
}

// posixUTC matches POSIX time zones without an offset, such as UTC0. Go does not parse them, but its fallback is UTC.
var posixUTC = regexp.MustCompile(`^([A-Za-z]{3,}|<[\w+-]{3,}>)[+-]?0+(:0+){0,2}$`)

// checkTimeZone returns an error if TZ is not a valid time zone. Go would fall back to UTC, and misread local times.
func checkTimeZone() error {
	name := strings.TrimPrefix(os.Getenv("TZ"), ":")
	if strings.HasPrefix(name, "/") || posixUTC.MatchString(name) {
		return nil
	}
	if _, err := time.LoadLocation(name); err != nil {
		return fmt.Errorf("TZ=%s is not a valid time zone, such as Europe/Berlin: correct it, or write the time with its offset, as in 2026-12-22T15:04:05+01:00", name)
	}
	return nil
}
