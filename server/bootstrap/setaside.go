package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/base/datadir"
	"github.com/kvorum/kvorum/internal/base/durable"
)

// Directories within a data directory that contain its earlier content. The first prefix is
// used until everything is there.
const (
	replacingPrefix = datadir.Replacing
	replacedPrefix  = datadir.Replaced
)

// newName returns the name of a new directory for earlier content.
func newName(prefix string) string { return prefix + time.Now().UTC().Format("20060102T150405.000Z") }

// giveUp moves everything but the certificates and the audit log to the subdirectory kept. Data on other volumes move
// to such a subdirectory there. It can be repeated after a crash.
func (d *DataDir) giveUp(kept, walDir string, log *slog.Logger) (err error) {
	if walDir != "" && !within(d.Path, walDir) {
		err = moveContent(walDir, kept, true, func(string) bool { return false })
	}
	if err == nil {
		err = moveContent(d.Path, kept, true, func(name string) bool {
			return slices.Contains([]string{lockName, reserveName, rejoinName, datadir.Certificates, datadir.Member}, name) ||
				strings.HasPrefix(name, "audit") || d.isMark(name)
		})
	}
	if err != nil {
		return fmt.Errorf("set the old data aside: %w", err)
	}
	if kept = filepath.Join(d.Path, kept); isDir(kept) {
		log.Info("set the old data aside; delete it when this member has joined", "directory", kept)
	}
	d.Identity = Identity{}
	return nil
}

// Forget sets the data of a removed member aside. Then the directory is that of a new one.
//
// Deprecated: use Adopt, which waits until the cluster has accepted the new member.
func (d *DataDir) Forget() error {
	return d.giveUp(newName(replacedPrefix), "", slog.New(slog.DiscardHandler))
}

// within reports whether path is dir or is below it.
func within(dir, path string) bool {
	dir, _ = filepath.Abs(dir)
	path, _ = filepath.Abs(path)
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// moveContent moves the entries of a directory into a subdirectory, except those that stay. The identity moves last,
// so that the data are never without it. If keepVolumes is set, an entry that is a separate volume stays in use, and
// its content moves instead.
func moveContent(dir, subdirectory string, keepVolumes bool, stays func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var names, last []string
	for _, e := range entries {
		switch name := e.Name(); {
		case stays(name), datadir.IsEarlierContent(name), name == "lost+found":
		case isIdentity(name):
			last = append(last, name)
		default:
			names = append(names, name)
		}
	}
	if names = append(names, last...); err != nil || len(names) == 0 {
		return err
	}
	to := filepath.Join(dir, subdirectory)
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		from := filepath.Join(dir, name)
		if keepVolumes && separateVolume(from) {
			err = moveContent(from, subdirectory, true, func(string) bool { return false })
		} else {
			err = os.Rename(from, filepath.Join(to, name))
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(durable.SyncDir(to), durable.SyncDir(dir))
}

// CheckStopped returns an error if a server uses a data directory, which must exist.
func CheckStopped(path string) error {
	d := &DataDir{Path: datadir.Find(path)}
	if d.Path != path && !isDir(d.Path) { // only links are left
		return nil
	}
	if err := d.acquire(); err != nil {
		return err
	}
	return d.Close()
}

// SetAside moves the content of a data directory into a new directory within it, so that Fill
// accepts it. It returns the path of that directory, or "" if there was no content, and a
// function that moves everything back.
//
// The first step marks the data directory as unfinished, so no server starts on it until Fill
// is done. After a crash, SetAside continues where it was interrupted. If Fill was interrupted, the
// earlier content is that from before.
func SetAside(path string) (kept string, undo func() error, err error) {
	path = datadir.Find(path)
	d := &DataDir{Path: path}
	from, err := d.interruptedMove()
	if err != nil {
		return "", nil, err
	}
	undo = func() error {
		from := filepath.Join(path, strings.Replace(filepath.Base(kept), replacedPrefix, replacingPrefix, 1))
		return errors.Join(os.Rename(kept, from), durable.SyncDir(path), d.moveBack(from))
	}
	if from == "" && d.checkFree(path) == nil {
		if kept = filepath.Join(path, d.Identity.Replaced); d.Identity.Replaced != "" && isDir(kept) {
			return kept, undo, nil
		}
		return "", func() error { return nil }, nil
	}
	if err := d.acquire(); err != nil {
		return "", nil, err
	}
	defer d.Close()
	if from == "" {
		from = filepath.Join(path, newName(replacingPrefix))
		if err := os.Mkdir(from, 0o700); err != nil {
			return "", nil, err
		}
	}
	kept = filepath.Join(path, strings.Replace(filepath.Base(from), replacingPrefix, replacedPrefix, 1))
	if err := d.moveTo(from, kept); err != nil {
		return "", nil, fmt.Errorf("set the old data aside: %w", errors.Join(err, d.moveBack(from)))
	}
	return kept, undo, nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// interruptedMove returns the directory that an interrupted SetAside has left, or "".
func (d *DataDir) interruptedMove() (string, error) {
	entries, err := os.ReadDir(d.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	i := slices.IndexFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), replacingPrefix) })
	if err != nil || i < 0 {
		return "", err
	}
	return filepath.Join(d.Path, entries[i].Name()), nil
}

func (d *DataDir) moveTo(dir, finally string) error {
	_ = d.read() // what cannot be read is moved too
	if !d.Identity.Unfinished {
		text, err := os.ReadFile(d.identityFile())
		if err == nil {
			err = writeDurably(filepath.Join(dir, datadir.Identity), text)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := d.SaveIdentity(Identity{Unfinished: true, Replaced: filepath.Base(finally)}); err != nil {
			return err
		}
	}
	err := moveContent(d.Path, filepath.Base(dir), false, func(name string) bool {
		return slices.Contains([]string{lockName, reserveName, datadir.Identity, datadir.Identity + newSuffix}, name) ||
			d.isMark(name)
	})
	if err != nil {
		return err
	}
	return errors.Join(os.Rename(dir, finally), durable.SyncDir(d.Path))
}

// moveBack reverses moveTo. The identity comes last.
func (d *DataDir) moveBack(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	hasIdentity := false
	for _, e := range entries {
		if isIdentity(e.Name()) {
			hasIdentity = true
		} else if err := os.Rename(filepath.Join(dir, e.Name()), filepath.Join(d.Path, e.Name())); err != nil {
			return err
		}
	}
	if hasIdentity {
		err = os.Rename(filepath.Join(dir, datadir.Identity), d.identityFile())
	} else if d.Identity.Unfinished { // there was none
		if err = os.Remove(d.identityFile()); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	return errors.Join(err, os.Remove(dir), durable.SyncDir(d.Path))
}
