package folder

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/kvorum/kvorum/internal/durable"
)

// ReplaceFile gives a file new content at once, and keeps its mode and owner. A link stays, and what is no
// regular file, such as a device, is written to.
func ReplaceFile(name string, content []byte) error { return ReplaceFileWith(name, writing(content)) }

// ReplaceFileWith is ReplaceFile for the content that write produces. It may call write twice.
func ReplaceFileWith(name string, write func(io.Writer) error) error {
	r, err := Access{}.prepare(name, write)
	if err != nil {
		return err
	}
	return r.Commit()
}

func writing(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}

// A Replacement is the new content of a file, which is not yet in its place. Call Commit or Discard.
type Replacement struct {
	name  string
	write func(io.Writer) error
	temp  *os.File // nil if the file is not a regular one
}

// resolve returns the file that a name leads to, and the prefix of the names of its temporary files.
func resolve(name string) (file, tempPrefix string) {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	return name, fmt.Sprintf(".kvorum-new-%.50s-", filepath.Base(name))
}

// Holds reports whether a regular file exists with the given content and this access.
func (a Access) Holds(name string, content []byte) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() || !a.has(info) {
		return false
	}
	now, err := os.ReadFile(name)
	return err == nil && bytes.Equal(now, content)
}

// Prepare writes the new content of a file to a temporary file beside it. Its name is unique, because another
// command may write the same file.
func (a Access) Prepare(name string, content []byte) (*Replacement, error) {
	return a.prepare(name, writing(content))
}

func (a Access) prepare(name string, write func(io.Writer) error) (*Replacement, error) {
	name, prefix := resolve(name)
	r := &Replacement{name: name, write: write}
	old, err := os.Stat(name)
	if err == nil && !old.Mode().IsRegular() {
		return r, nil
	}
	temp := filepath.Join(filepath.Dir(name), prefix+rand.Text())
	if r.temp, err = os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, a.createMode(old)); err != nil {
		return nil, err
	}
	if err := a.fill(r.temp, write, old); err != nil {
		r.Discard()
		return nil, err
	}
	return r, nil
}

// Path returns the temporary file, or "" if the target is not a regular file.
func (r *Replacement) Path() string {
	if r.temp == nil {
		return ""
	}
	return r.temp.Name()
}

// Commit replaces the file durably and atomically. A device, or a file that is mounted into a container, cannot be
// replaced and is overwritten instead.
func (r *Replacement) Commit() error {
	if r.temp != nil {
		if err := durable.Replace(r.temp, r.name, nil); !errors.Is(err, syscall.EBUSY) {
			return err
		}
	}
	f, err := os.OpenFile(r.name, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	if err = r.write(f); err == nil && r.temp != nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Discard removes the temporary file. It does nothing after Commit.
func (r *Replacement) Discard() {
	if r.temp != nil && r.temp.Close() == nil {
		_ = os.Remove(r.temp.Name()) // RemovePrepared finds it otherwise
	}
}

// RemovePrepared removes the temporary files that a crash has left beside a file. They are harmless, so errors are
// ignored.
func RemovePrepared(name string) {
	name, prefix := resolve(name)
	entries, _ := os.ReadDir(filepath.Dir(name))
	for _, entry := range entries {
		if unique, ok := strings.CutPrefix(entry.Name(), prefix); ok && !strings.Contains(unique, "-") {
			_ = os.Remove(filepath.Join(filepath.Dir(name), entry.Name()))
		}
	}
}
