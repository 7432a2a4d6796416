//go:build !linux && !darwin

package syncdir

import (
	"errors"
	"os"
)

func setFlag(*os.File, string) error    { return errors.ErrUnsupported }
func removeFlag(*os.File, string) error { return errors.ErrUnsupported }
