package cli

import (
	"errors"
	"math"
	"time"

	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// Wait is a flag for a duration, a number of seconds, or "forever".
type Wait time.Duration

// Forever is the longest Wait.
const Forever Wait = math.MaxInt64

// Type implements pflag.Value.
func (*Wait) Type() string { return "duration" }

// String implements pflag.Value.
func (w *Wait) String() string {
	switch *w {
	case 0:
		return "0"
	case Forever:
		return "forever"
	}
	return time.Duration(*w).String()
}

// Set implements pflag.Value.
func (w *Wait) Set(text string) error {
	d, err := timeparse.ParseDuration(text)
	if text == "forever" {
		d, err = time.Duration(Forever), nil
	}
	if err != nil || d < 0 {
		return errors.New(`must be 0, a number of seconds, a duration such as 5m, or "forever"`)
	}
	*w = Wait(d)
	return nil
}
