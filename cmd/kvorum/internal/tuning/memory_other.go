//go:build !linux

package tuning

import "errors"

func LockMemory() error { return errors.ErrUnsupported }

func residentMemory() int64 { return 0 }

func ReleaseProgram() {}
