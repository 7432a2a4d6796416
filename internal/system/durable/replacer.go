package durable

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// linksMax is how many symbolic links Linux follows.
const linksMax = 40

// A Replacer replaces the content of users' files. A file keeps its mode, owner, group, ACL and other extended
// attributes as far as the process may set them. Its other hard links keep the old content, because writing through
// them would be neither atomic nor safe for backups that consist of links.
//
// The user with UID cannot redirect root's writes with symbolic links; see confine.
type Replacer struct {
	// Mode, UID and GID, unless they are zero, override those of a replaced file and the defaults of a new one.
	Mode     fs.FileMode
	UID, GID *int

	// NewMode is the mode of a new file if Mode is zero. If both are zero, that is 0644, less the umask.
	NewMode fs.FileMode

	// Warn, if not nil, receives a sentence for each file that has lost something by its replacement.
	Warn func(text string)
}

// Private returns a Replacer whose new files only their owner can read, and the group if r sets one.
func (r Replacer) Private() Replacer {
	r.NewMode = 0o600
	if r.GID != nil {
		r.NewMode = 0o640
	}
	return r
}

// ForNotes returns the Replacer for the records that a program keeps among the files of r. They have no secrets, and do not get
// the owner of those files. But if r overrides the umask for a reader of the files, that reader must not fail on the records.
func (r Replacer) ForNotes() Replacer {
	if r.setsOwner() || r.Mode&0o044 != 0 {
		return Replacer{Mode: 0o644}
	}
	return Replacer{}
}

// Bytes returns a function that writes content.
func Bytes(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}

// WriteFile is Prepare followed by Commit.
func (r Replacer) WriteFile(name string, write func(io.Writer) error) error {
	p, err := r.Prepare(name, write)
	if err != nil {
		return err
	}
	return p.Commit()
}

// Matches reports whether a file already has the mode and owner that r sets.
func (r Replacer) Matches(info fs.FileInfo) bool {
	m := metadataOf(info)
	sameMode := r.Mode == 0 || r.Mode == m.mode.Perm()
	sameOwner := r.UID == nil || *r.UID == m.uid
	sameGroup := r.GID == nil || *r.GID == m.gid
	return sameMode && sameOwner && sameGroup
}

// Holds reports whether a regular file has the given content, and the mode and owner that r sets.
func (r Replacer) Holds(name string, content []byte) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() || !r.Matches(info) {
		return false
	}
	now, err := os.ReadFile(name)
	return err == nil && bytes.Equal(now, content)
}

// Prepared is the new content of a file, which is not yet in place. Call Commit or Discard.
type Prepared struct {
	staged *Staged

	// Without staged: a file that is not regular, such as a device, and what Commit writes to it.
	open  func() (*os.File, error)
	write func(io.Writer) error
}

// Prepare writes the new content of a file to a temporary file beside it. It follows symbolic links.
func (r Replacer) Prepare(name string, write func(io.Writer) error) (*Prepared, error) {
	switch info, err := os.Stat(name); {
	case err == nil && !info.Mode().IsRegular():
		open := func() (*os.File, error) { return r.open(name, os.O_WRONLY|os.O_TRUNC) }
		return &Prepared{open: open, write: write}, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist): // the kernel may forbid following a link
		return nil, err
	}
	root, name, err := r.OpenParent(name)
	if err != nil {
		return nil, err
	}
	// The temporary name is unique, because another command may write the same file.
	s, err := r.Stage(root, name, tempPrefix(name)+rand.Text(), write)
	if err != nil {
		root.Close()
		return nil, err
	}
	return &Prepared{staged: s}, nil
}

// Resolve follows symbolic links, also to a missing file if its directory exists.
func Resolve(name string) string {
	next := name
	for range linksMax {
		dir, base := filepath.Split(next) // unlike Dir, it leaves ".." for EvalSymlinks
		dir, err := filepath.EvalSymlinks(dir + ".")
		if err != nil {
			break
		}
		name = filepath.Join(dir, base)
		if next, err = os.Readlink(name); err != nil {
			break
		}
		if !filepath.IsAbs(next) {
			next = dir + string(filepath.Separator) + next
		}
	}
	return name
}

func tempPrefix(name string) string { return fmt.Sprintf(".kvorum-new-%.50s-", filepath.Base(name)) }

// Path returns the temporary file, or "" if the target is not a regular file.
func (p *Prepared) Path() string {
	if p.staged == nil {
		return ""
	}
	return filepath.Join(p.staged.root.Name(), p.staged.temp)
}

// Commit replaces the file durably.
func (p *Prepared) Commit() error {
	if p.staged == nil {
		f, err := p.open()
		if err != nil {
			return err
		}
		return errors.Join(p.write(f), f.Close())
	}
	defer p.Discard()
	if err := p.staged.Close(true); err != nil {
		return err
	}
	if err := p.staged.Rename(); err != nil {
		return err
	}
	return SyncDir(p.staged.root.Name())
}

// Discard removes the temporary file. It does nothing after Commit.
func (p *Prepared) Discard() {
	if p.staged != nil {
		p.staged.Discard()
		p.staged.root.Close()
	}
}

// RemovePrepared removes the temporary files that a crash has left beside a file. They are harmless, so errors are
// ignored.
func (r Replacer) RemovePrepared(name string) {
	root, name, err := r.OpenParent(name)
	if err != nil {
		return
	}
	defer root.Close()
	entries, _ := fs.ReadDir(root.FS(), ".")
	for _, entry := range entries {
		if unique, ok := strings.CutPrefix(entry.Name(), tempPrefix(name)); ok && !strings.Contains(unique, "-") {
			_ = root.Remove(entry.Name())
		}
	}
}
