//go:build !linux

package tuning

import (
	"errors"
	"time"
)

func LockMemory() error { return errors.ErrUnsupported }

func residentMemory() int64 { return 0 }

func processTime() time.Duration { return 0 }

func ReleaseProgram() {}
