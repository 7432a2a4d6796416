//go:build !linux

package durable

import (
	"io/fs"
	"os"
)

func createPrepared(*os.Root, string, fs.FileMode, func(*os.File) error) *os.File { return nil }
