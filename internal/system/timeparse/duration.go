// Package timeparse parses the durations and points in time that people write in flags, settings and query parameters.
package timeparse

import (
	"cmp"
	"math"
	"regexp"
	"strconv"
	"time"
)

// DurationHelp describes what ParseDuration accepts, for help texts and errors.
const DurationHelp = "a number of seconds, or a duration such as 500ms, 5m or 1d12h"

const (
	day  = 24 * time.Hour
	week = 7 * day
)

// ParseDuration parses a number of seconds, or what ParseWithUnit accepts.
func ParseDuration(text string) (time.Duration, error) {
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && math.Abs(seconds) < 1e9 {
		return time.Duration(seconds * float64(time.Second)), nil
	}
	return ParseWithUnit(text)
}

// withDays splits a duration into its weeks, its days and the rest.
var withDays = regexp.MustCompile(`^(?:(\d+(?:\.\d+)?)w)?(?:(\d+(?:\.\d+)?)d)?(\d.*)?$`)

// ParseWithUnit parses a duration in Go's syntax, which may begin with weeks and days of 24 hours, as in 1w2d12h. It is
// for places where a plain number means something else, such as a revision.
func ParseWithUnit(text string) (time.Duration, error) {
	d, invalid := time.ParseDuration(text)
	if invalid == nil {
		return d, nil
	}
	parts := withDays.FindStringSubmatch(text)
	if parts == nil || text == "" {
		return 0, invalid
	}
	rest, err := time.ParseDuration(cmp.Or(parts[3], "0"))
	weeks, _ := strconv.ParseFloat(parts[1], 64) // 0 if absent, infinite if too large
	days, _ := strconv.ParseFloat(parts[2], 64)
	whole := weeks*float64(week) + days*float64(day)
	if err != nil || whole >= math.MaxInt64 || time.Duration(whole) > math.MaxInt64-rest {
		return 0, invalid
	}
	return time.Duration(whole) + rest, nil
}
