package health

import (
	"fmt"
	"time"
)

// A Setback is a step back of the clock that records the times of revisions.
type Setback struct {
	After    int64 // the last revision before the step
	From, To time.Time
}

func (s *Setback) findings() []Todo {
	if s == nil {
		return nil
	}
	return []Todo{{
		ID: "clock-set-back", Level: Hint, Attention: true,
		Title: fmt.Sprintf("The leader's clock went back by %v after revision %d", s.From.Sub(s.To).Round(time.Second), s.After),
		Text: fmt.Sprintf("It went from %s to %s, so the history has wrong times next to that revision. Where a time is "+
			"ambiguous, --at asks for a revision. Synchronize the clocks of all members.",
			s.From.UTC().Format(time.RFC3339), s.To.UTC().Format(time.RFC3339)),
		Commands: []string{"kvorum events"},
	}}
}
