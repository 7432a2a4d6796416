package audit

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// file is the file that lines are appended to. When it is full, it is renamed, and a new one begins.
//
// It does not use lumberjack, which rotates the server's log, because that library cannot keep the audit log's
// guarantees:
//   - Its names for full files differ, and its limits are whole megabytes and days.
//   - A second rotation within a millisecond overwrites the file of the first.
//   - It leaves a partial line after a failed write (AU1), and keeps writing to a file that was removed.
//   - Each logger leaves a goroutine behind, and Reconfigure would create one for each reload.
type file struct {
	*os.File
	options Options
}

func openFile(o Options) (*file, error) {
	f := &file{options: o}
	// A device or a pipe cannot be renamed, and could block.
	if info, err := os.Lstat(o.Path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("the audit log must be a regular file, but %s is not", o.Path)
	}
	if err := f.open(); err != nil {
		return nil, err
	}
	if err := f.removeOld(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// open opens the file at the path, and completes its last line if a crash has cut it.
func (f *file) open() error {
	opened, err := os.OpenFile(f.options.Path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	last := []byte{'\n'}
	if info, err := opened.Stat(); err == nil && info.Size() > 0 {
		_, err = opened.ReadAt(last, info.Size()-1)
		if err != nil {
			return errors.Join(err, opened.Close())
		}
	}
	if last[0] != '\n' {
		if _, err := opened.WriteString("\n"); err != nil {
			return errors.Join(err, opened.Close())
		}
	}
	if f.File != nil {
		f.File.Close()
	}
	f.File = opened
	return nil
}

// write writes some of the lines, at least one, and returns their size. If the file is full
// and cannot be renamed, it writes beyond the limit and returns an error, too.
func (f *file) write(lines []byte) (n int, err error) {
	size, err := f.size()
	if err != nil {
		return 0, err
	}
	space := f.options.MaxBytes - size
	if first := bytes.IndexByte(lines, '\n') + 1; size > 0 && int64(first) > space {
		err = f.rotate()
		space = f.options.MaxBytes
	}
	if err == nil {
		lines = fitting(lines, space)
	}
	n, failed := f.Write(lines)
	if failed == nil {
		return n, err
	}
	whole := bytes.LastIndexByte(lines[:n], '\n') + 1
	if cut := int64(n - whole); cut > 0 { // AU1
		info, err := f.Stat()
		if err == nil {
			err = f.Truncate(info.Size() - cut)
		}
		failed = errors.Join(failed, err)
	}
	return whole, errors.Join(err, failed)
}

// size returns the size of the file. If another program has renamed or removed the file, a
// new one begins.
func (f *file) size() (int64, error) {
	opened, err := f.Stat()
	if err != nil {
		return 0, err
	}
	named, err := os.Stat(f.options.Path)
	if err == nil && os.SameFile(opened, named) {
		return opened.Size(), nil
	}
	if err := f.open(); err != nil {
		return 0, err
	}
	opened, err = f.Stat()
	if err != nil {
		return 0, err
	}
	return opened.Size(), nil
}

// fitting returns the lines that fit into a space, but at least one.
func fitting(lines []byte, space int64) []byte {
	if int64(len(lines)) <= space {
		return lines
	}
	if end := bytes.LastIndexByte(lines[:max(space, 0)], '\n'); end >= 0 {
		return lines[:end+1]
	}
	return lines[:bytes.IndexByte(lines, '\n')+1]
}

// stamp is the time at which a file was full, as part of its name.
const stamp = "20060102T150405.000Z"

// parts returns what the names of full files begin and end with.
func (f *file) parts() (prefix, suffix string) {
	suffix = filepath.Ext(f.options.Path)
	return strings.TrimSuffix(f.options.Path, suffix) + "-", suffix
}

func (f *file) rotate() error {
	full, err := f.full()
	if err != nil {
		return err
	}
	at := time.Now()
	if len(full) > 0 && !at.After(full[0].Add(time.Millisecond)) {
		at = full[0].Add(time.Millisecond) // also if the clock was set back
	}
	if err := os.Rename(f.options.Path, f.nameAt(at)); err != nil {
		return err
	}
	return errors.Join(f.open(), f.removeOld())
}

func (f *file) nameAt(t time.Time) string {
	prefix, suffix := f.parts()
	return prefix + t.UTC().Format(stamp) + suffix
}

// full returns the times of the full files, newest first.
func (f *file) full() ([]time.Time, error) {
	prefix, suffix := f.parts()
	entries, err := os.ReadDir(filepath.Dir(f.options.Path))
	var full []time.Time
	for _, e := range entries {
		name, begins := strings.CutPrefix(e.Name(), filepath.Base(prefix))
		name, ends := strings.CutSuffix(name, suffix)
		if at, err := time.Parse(stamp, name); begins && ends && err == nil {
			full = append(full, at)
		}
	}
	slices.SortFunc(full, func(a, b time.Time) int { return b.Compare(a) })
	return full, err
}

// removeOld removes full files that are too old or too many.
func (f *file) removeOld() error {
	full, err := f.full()
	for i, at := range full {
		tooMany := f.options.MaxFiles > 0 && i >= f.options.MaxFiles
		tooOld := f.options.MaxAge > 0 && time.Since(at) > f.options.MaxAge
		if tooMany || tooOld {
			err = errors.Join(err, os.Remove(f.nameAt(at)))
		}
	}
	return err
}
