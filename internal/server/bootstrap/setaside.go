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

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// Name prefixes of the subdirectories that hold the earlier content of a data directory. replacingPrefix is used
// until the move is complete.
const (
	replacingPrefix = datadir.Replacing
	replacedPrefix  = datadir.Replaced
)

// newName returns the name of a new directory for earlier content. It waits for a new millisecond, since a rollback
// that reused the name of its conversion would mix the logs of etcd and kvorum.
func newName(prefix string) string {
	time.Sleep(time.Millisecond)
	return prefix + time.Now().UTC().Format("20060102T150405.000Z")
}

// isAuditLog reports whether a name is that of the audit log, or of one of its rotated files.
func isAuditLog(name string) bool { return strings.HasPrefix(name, "audit") }

// moveDataAside moves everything but the certificates and the audit log to the subdirectory kept. Data on other volumes move
// to such a subdirectory there. It can be repeated after a crash.
func (d *DataDir) moveDataAside(kept, walDir string, log *slog.Logger) (err error) {
	if walDir != "" && !within(d.Path, walDir) {
		err = setAside(walDir, kept, everything)
	}
	if err == nil {
		stays := only(lockName, reserveName, rejoinName, datadir.Certificates, datadir.Member)
		err = setAside(d.Path, kept, func(name string) bool {
			return !stays(name) && !isAuditLog(name) && !d.isMark(name)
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

// within reports whether path is dir or is below it.
func within(dir, path string) bool {
	dir, _ = filepath.Abs(dir)
	path, _ = filepath.Abs(path)
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// setAside moves the selected entries of a directory into its subdirectory kept. An entry that is a separate volume
// stays in use, and its content moves into such a subdirectory there.
func setAside(dir, kept string, selected func(name string) bool) error {
	names, err := movable(dir, selected)
	if err != nil {
		return err
	}
	var plain []string
	for _, name := range names {
		if path := filepath.Join(dir, name); !separateVolume(path) {
			plain = append(plain, name)
		} else if err := setAside(path, kept, everything); err != nil {
			return err
		}
	}
	return moveEntries(dir, filepath.Join(dir, kept), only(plain...))
}

// moveEntries durably moves the selected entries of one directory to another, which it creates if there are any. It
// deletes nothing, and a second call completes an interrupted one. Rejoins, restores, conversions and rollbacks all
// move data with it.
func moveEntries(from, to string, selected func(name string) bool) error {
	names, err := movable(from, selected)
	if err != nil || len(names) == 0 {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return errors.Join(durable.SyncDir(to), durable.SyncDir(from))
}

// movable returns the selected names in a directory, which need not exist, except those of data that is already set
// aside. The identity comes last, so that a directory has it for as long as it has data.
func movable(dir string, selected func(name string) bool) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var names, last []string
	for _, e := range entries {
		switch name := e.Name(); {
		case !selected(name), datadir.IsEarlierContent(name), name == "lost+found":
		case isIdentity(name):
			last = append(last, name)
		default:
			names = append(names, name)
		}
	}
	return append(names, last...), err
}

func everything(string) bool { return true }

func only(names ...string) func(string) bool {
	return func(name string) bool { return slices.Contains(names, name) }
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
// The first step marks the data directory as unfinished, so no server starts on it until Fill is done. After a crash,
// SetAside continues where it was interrupted. If Fill was interrupted, SetAside returns the directory that the
// previous call created.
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
	_ = d.read() // a damaged identity file is moved like any other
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
	stays := only(lockName, reserveName, datadir.Identity, datadir.Identity+newSuffix)
	err := moveEntries(d.Path, dir, func(name string) bool { return !stays(name) && !d.isMark(name) })
	if err != nil {
		return err
	}
	return errors.Join(os.Rename(dir, finally), durable.SyncDir(d.Path))
}

// moveBack reverses moveTo. The identity comes last.
func (d *DataDir) moveBack(dir string) error {
	hadIdentity := datadir.HasOwn(dir, datadir.Identity)
	_, err := os.Stat(dir)
	if err == nil {
		err = moveEntries(dir, d.Path, everything)
	}
	if err != nil {
		return err
	}
	if !hadIdentity && d.Identity.Unfinished {
		err = removeIfExists(d.identityFile())
	}
	return errors.Join(err, os.Remove(dir), durable.SyncDir(d.Path))
}
