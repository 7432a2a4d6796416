// Package readonce reads files that hold settings, templates, passwords or keys, and that may be pipes, as in --key-file <(command).
//
// A pipe yields its content once: a second read finds it empty, or blocks. But several steps of a start, and later reloads, read
// the same file. The pipe belongs to the process, so this package keeps its content for the life of the process.
package readonce

import (
	"fmt"
	"io/fs"
	"os"
	"sync"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// bytesMax limits a file, so that endless input, or a wrong name, does not exhaust the memory.
const bytesMax = 64 << 20

// A source is a file that is not regular.
type source struct {
	info fs.FileInfo
	read func() ([]byte, error) // reads the file at its first call
}

var sources = struct {
	sync.Mutex
	byName map[string]source
}{byName: map[string]source{}}

// File is like os.ReadFile, but returns the same content for each call with one pipe or device. The caller must not modify it.
// A pipe without content is an error, because the command that should have filled it has probably failed.
func File(name string) ([]byte, error) { return readerOf(name)() }

func readerOf(name string) func() ([]byte, error) {
	info, err := os.Stat(name)
	if err == nil && (info.Mode().IsRegular() || info.IsDir()) {
		return func() ([]byte, error) { return fileio.ReadFile(name, bytesMax) }
	}

	sources.Lock()
	defer sources.Unlock()
	s, known := sources.byName[name]
	switch {
	case known && (err != nil || os.SameFile(s.info, info)): // a named pipe may be deleted after its use
		return s.read
	case err != nil:
		return func() ([]byte, error) { return fileio.ReadFile(name, bytesMax) }
	}
	s = source{info, sync.OnceValues(func() ([]byte, error) {
		data, err := fileio.ReadFile(name, bytesMax)
		if err == nil && len(data) == 0 && info.Mode()&fs.ModeNamedPipe != 0 {
			return nil, fmt.Errorf("%s is an empty pipe: check the command that writes to it", name)
		}
		return data, err
	})}
	sources.byName[name] = s
	return s.read
}
