package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// An Undo can take back the changes that a candidate has made to a directory or a file.
//
// The simple design writes the previous keys again. But keys do not have the mode or owner of a file that the candidate has
// deleted, the identity of a directory that a service watches, or a local file that the candidate has overwritten. And after a
// crash, the store may no longer have those keys. So a journal in a Vault keeps the originals:
//
//   - Before a path first changes, a durable index records whether it existed.
//   - A file gets a hard link beside the index. A directory is moved there instead of being removed.
//   - Neither works across file systems or in memory. So the Vault prefers the target's file system, and the index has a copy of
//     each directory, and of each file without a link.
//   - Restore removes the paths that did not exist, and puts back the originals of those that differ. It can be repeated after a
//     crash, because a link that is no longer there has been restored.
//
// If the journal is lost with its process or container, only the simple design remains.
type Undo struct {
	vault *Vault
	id    string
	dir   string
	file  string // in dir; "" for the whole directory

	openDir func() (*os.Root, error)
}

// A Trial identifies the candidate whose changes an Undo holds. The zero value is none.
type Trial struct {
	Folder  string `json:"folder"`
	History string `json:"history"`
	Release int64  `json:"release"`
}

// begin returns the journal of a trial, or nil for the zero trial. The caller closes it.
func (u Undo) begin(root *os.Root, t Trial) (*journal, error) {
	if t == (Trial{}) {
		if u.vault != nil && u.vault.memory[u.id] == nil && len(u.vault.find(u)) == 0 {
			removeAsides(root) // their journal was lost
		}
		return nil, nil
	}
	j, err := u.open(root)
	if err != nil || (j.Trial == t && j.Paths != nil) {
		return j, err
	}
	if err := j.discard(); err != nil {
		return nil, err
	}
	return u.create(root, t), nil
}

func (u Undo) locked(do func(*os.Root) error) error {
	root, err := u.openDir()
	if err != nil {
		return err
	}
	defer root.Close()
	unlock, err := lock(root)
	if err != nil {
		return err
	}
	defer unlock()
	return do(root)
}

// withJournal calls a function if there is a journal.
func (u Undo) withJournal(do func(*journal) error) error {
	_, err := os.Lstat(filepath.Join(u.dir, u.legacyName())) // a write reports any other cause than its absence
	hasLegacy := err == nil
	if !hasLegacy && u.vault.memory[u.id] == nil && len(u.vault.find(u)) == 0 {
		return nil
	}
	if _, err := os.Stat(filepath.Clean(u.dir)); isAbsent(err) { // as in /run after a boot
		return (&journal{undo: u}).discard()
	}
	return u.locked(func(root *os.Root) error {
		if hasLegacy {
			if err := u.adoptLegacy(root); err != nil {
				return err
			}
		}
		j, err := u.open(root)
		if err != nil {
			return err
		}
		defer j.close()
		return do(j)
	})
}

// SaveFile must precede each replacement of the file by a candidate.
func (u Undo) SaveFile(t Trial) error {
	if t == (Trial{}) {
		return nil
	}
	return u.locked(func(root *os.Root) error {
		j, err := u.begin(root, t)
		if err != nil {
			return err
		}
		defer j.close()
		return j.save([]string{u.file})
	})
}

// Pending returns the trial that was neither restored nor discarded. It removes what a crash has left of any other, and the
// journal of a directory that has been emptied since.
func (u Undo) Pending() (t Trial, err error) {
	err = u.withJournal(func(j *journal) error {
		_, err := j.root.Lstat(StateFile)
		if j.Trial == (Trial{}) || (j.Paths[StateFile] != 0 && isAbsent(err)) {
			return j.discard()
		}
		t = j.Trial
		return nil
	})
	return t, err
}

// Discard makes the changes final.
func (u Undo) Discard() error { return u.withJournal((*journal).discard) }

// Restore takes the changes back. It reports whether that concerns any file of a service, also if it fails.
func (u Undo) Restore() (changed bool, err error) {
	err = u.withJournal(func(j *journal) error {
		for name := range j.Paths {
			changed = changed || (name != StateFile && name != deletedFile)
		}
		if err := j.restore(); err != nil {
			return err
		}
		return j.discard()
	})
	return changed, err
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
