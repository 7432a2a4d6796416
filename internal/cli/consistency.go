package cli

import (
	"fmt"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// ParseConsistency parses the value of the flag --consistency.
func ParseConsistency(s string) (serializable bool, err error) {
	switch s {
	case "l":
		return false, nil
	case "s":
		return true, nil
	}
	return false, &exit.Failure{Code: exit.BadFeature, Err: fmt.Errorf("unknown consistency flag %q", s), Hint: "--consistency must be l (linearizable) or s (serializable)."}
}
