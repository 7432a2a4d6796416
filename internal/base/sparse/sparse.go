// Package sparse returns the disk space of a file while the file is being read.
package sparse

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/base/durable"
)

// StepBytes is how much is read before its space is returned.
const StepBytes = 1 << 20

// Supported reports whether Consume works for a file. It does not change the file's content.
func Supported(name string) bool {
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	info, err := file.Stat()
	return err == nil && punchHole(file, info.Size(), StepBytes) == nil
}

// Consume deletes a file, and returns a reader of its content that frees the space of what it has read. The deletion
// is durable first, so a crash never leaves a file with holes.
func Consume(name string) (io.ReadCloser, error) {
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Remove(name), durable.SyncDir(filepath.Dir(name))); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &consumer{file: file}, nil
}

type consumer struct {
	file        *os.File
	read, freed int64
}

func (c *consumer) Read(p []byte) (int, error) {
	n, err := c.file.Read(p)
	c.read += int64(n)
	for ; err == nil && c.freed+StepBytes <= c.read; c.freed += StepBytes {
		err = punchHole(c.file, c.freed, StepBytes)
	}
	return n, err
}

func (c *consumer) Close() error { return c.file.Close() }
