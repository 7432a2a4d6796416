//go:build !linux && !darwin

package syncdir

import (
	"errors"
	"os"
)

func hasFlag(string, string) bool       { return false }
func setFlag(*os.File, string) error    { return errors.ErrUnsupported }
func removeFlag(*os.File, string) error { return errors.ErrUnsupported }
