package release

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/base/when"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// A Stage selects machines in addition to those of the earlier stages. One of count, percent and tag is set.
type Stage struct {
	count, percent int // these include the machines of earlier stages
	tag            string
	observe        time.Duration
}

func (s Stage) String() string {
	switch {
	case s.tag != "":
		return "tag=" + s.tag
	case s.percent != 0:
		return strconv.Itoa(s.percent) + "%"
	}
	return strconv.Itoa(s.count)
}

// ParseStages parses a list such as "tag=canary:5m,10,25%,100%". observe applies to stages without a time of their own.
func ParseStages(text string, observe time.Duration) (stages []Stage, err error) {
	var largest Stage
	for part := range strings.SplitSeq(text, ",") {
		s, ok := parseStage(strings.TrimSpace(part), observe)
		if !ok {
			return nil, coord.Invalid("stage", "%.70q is not valid: expected a number of machines, a percentage or "+
				"tag=NAME, each with an optional time, as in 1:5m,25%%,100%%", part)
		}
		grows := s.tag != "" || s.count > largest.count || s.percent > largest.percent
		if !grows || largest.percent == 100 {
			return nil, coord.Invalid("stage", "%v must be larger than the earlier stages, which it includes", s)
		}
		largest.count, largest.percent = max(largest.count, s.count), max(largest.percent, s.percent)
		stages = append(stages, s)
	}
	return stages, nil
}

func parseStage(text string, observe time.Duration) (s Stage, ok bool) {
	var err error
	size, duration, hasTime := strings.Cut(text, ":")
	if hasTime {
		observe, err = when.ParseDuration(duration)
	}
	if err != nil || observe < 0 {
		return s, false
	}
	if tag, ok := strings.CutPrefix(size, "tag="); ok {
		return Stage{tag: tag, observe: observe}, services.IsLabel(tag)
	}
	digits, isPercent := strings.CutSuffix(size, "%")
	n, err := strconv.Atoi(digits)
	if isPercent {
		return Stage{percent: n, observe: observe}, err == nil && 0 < n && n <= 100
	}
	return Stage{count: n, observe: observe}, err == nil && n > 0
}

func contains(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
