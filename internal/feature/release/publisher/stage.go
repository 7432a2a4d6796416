package publisher

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// A Stage selects machines in addition to those of the earlier stages. One of count, percent, tag and machine is set.
type Stage struct {
	count, percent int // these include the machines of earlier stages
	tag, machine   string
	manual         bool          // it is observed until a person approves it
	observe        time.Duration // in a manual stage, it applies only to a process that has restarted
}

const (
	// DefaultObserve is the usual time of a stage that has none of its own.
	DefaultObserve = 3 * services.DefaultTTL

	manualTime = "manual"
)

// isNamed reports whether the operator has chosen the machines.
func (s Stage) isNamed() bool { return s.tag != "" || s.machine != "" }

// admits reports whether the stage may select a target.
func (s Stage) admits(m machines.Machine) bool { return isEligible(m) && s.matches(m) }

func (s Stage) matches(m machines.Machine) bool {
	return (s.tag == "" || slices.Contains(m.Tags, s.tag)) && (s.machine == "" || m.Machine == s.machine)
}

// formatStages returns stages with their times, as ParseStages accepts them.
func formatStages(stages []Stage) string {
	var parts []string
	for _, s := range stages {
		length := s.observe.String()
		if s.manual {
			length = manualTime
		}
		parts = append(parts, s.String()+":"+length)
	}
	return strings.Join(parts, ",")
}

// String returns the selection, without the time.
func (s Stage) String() string {
	switch {
	case s.tag != "":
		return "tag=" + s.tag
	case s.machine != "":
		return "machine=" + s.machine
	case s.percent != 0:
		return strconv.Itoa(s.percent) + "%"
	}
	return strconv.Itoa(s.count)
}

// ParseStages parses a list such as "tag=canary:5m,10:manual,25%,100%". observe applies to stages without a time of their own.
func ParseStages(text string, observe time.Duration) (stages []Stage, err error) {
	var largest Stage
	for part := range strings.SplitSeq(text, ",") {
		s, ok := parseStage(strings.TrimSpace(part), observe)
		if !ok {
			return nil, kvstore.Invalid("stage", "%.70q is not valid: expected a number of machines, a percentage, "+
				"tag=NAME or machine=NAME, each with an optional time, as in 1:manual,25%%:5m,100%%", part)
		}
		grows := s.isNamed() || s.count > largest.count || s.percent > largest.percent
		if !grows || largest.percent == 100 {
			return nil, kvstore.Invalid("stage", "%v must be larger than the earlier stages, which it includes", s)
		}
		largest.count, largest.percent = max(largest.count, s.count), max(largest.percent, s.percent)
		stages = append(stages, s)
	}
	return stages, nil
}

func parseStage(text string, observe time.Duration) (s Stage, ok bool) {
	s.observe = observe
	var err error
	if colon := strings.LastIndexByte(text, ':'); colon >= 0 { // the name of a machine may have others
		s.manual = text[colon+1:] == manualTime
		if !s.manual {
			s.observe, err = timeparse.ParseDuration(text[colon+1:])
		}
		text = text[:colon]
	}
	if err != nil || s.observe < 0 {
		return s, false
	}
	if tag, ok := strings.CutPrefix(text, "tag="); ok {
		s.tag = tag
		return s, services.IsLabel(tag)
	}
	if name, ok := strings.CutPrefix(text, "machine="); ok {
		s.machine = name
		return s, name != "" && name == services.Line(name)
	}
	s.count, s.percent, ok = parseShare(text)
	return s, ok && s.count+s.percent > 0
}

// parseShare parses a number of machines or a percentage. The other result is zero.
func parseShare(text string) (count, percent int, ok bool) {
	digits, isPercent := strings.CutSuffix(text, "%")
	n, err := strconv.Atoi(digits)
	if isPercent {
		return 0, n, err == nil && 0 <= n && n <= 100
	}
	return n, 0, err == nil && n >= 0
}
