package app

import (
	"fmt"

	"github.com/kvorum/kvorum/ctl/internal/exit"
)

func ParseConsistency(s string) (serializable bool, err error) {
	switch s {
	case "l":
		return false, nil
	case "s":
		return true, nil
	}
	return false, &exit.Failure{Code: exit.BadFeature, Err: fmt.Errorf("unknown consistency flag %q", s), Hint: "--consistency must be l (linearizable) or s (serializable)."}
}
