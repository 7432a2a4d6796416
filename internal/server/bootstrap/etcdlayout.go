package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
)

// markText is the content of the file datadir.Snap.
const markText = "This directory has the data of kvorum, which etcd cannot read.\n" +
	"This file keeps etcd from starting an empty store here.\n"

// linkedNames are the files for which a data directory with etcd's layout has links. Scripts
// look for them in the data directory itself.
var linkedNames = []string{
	datadir.Identity, datadir.Table, datadir.Log, datadir.Received, floorName, datadir.Certificates, "audit.log",
	lockName, stoppedName,
}

func memberDir(s *config.Server) string {
	dir := datadir.Find(s.DataDir)
	if dir == s.DataDir && s.EtcdLayout && isUnused(s) {
		return filepath.Join(dir, datadir.Member)
	}
	return dir
}

// readLayout reports whether a data directory has the data of etcd. It returns an error if that cannot be determined,
// or if a rollback was interrupted.
func readLayout(dataDir string) (etcdData bool, err error) {
	member := filepath.Join(dataDir, datadir.Member)
	if isDir(filepath.Join(member, rollbackName)) {
		return false, fmt.Errorf("a rollback to etcd was interrupted: run `%s` again", RollbackCommand(dataDir, ""))
	}
	_, err = os.Stat(filepath.Join(member, datadir.Snap, "db"))
	switch {
	case err == nil:
		return true, nil
	case isAbsent(err), datadir.HasOwn(dataDir, datadir.Identity): // With an identity at the top, "member" is unused.
		return datadir.UnfinishedConversion(dataDir) != "", nil
	case errors.Is(err, fs.ErrPermission):
		return false, datadir.ExplainDenial(err, dataDir)
	}
	return false, fmt.Errorf("read the data directory: %w", err)
}

func etcdDataError(dataDir string) error {
	return fmt.Errorf("data directory %s contains the data of an etcd server: to convert it in place, start the server "+
		"with --convert-etcd-data; to import it, stop etcd, run \"kvorum import %[1]s --data-dir NEW\" and start with "+
		"--data-dir NEW; otherwise choose another --data-dir", dataDir)
}

// isUnused reports whether the data directory is missing, or is a directory without the files of a member.
func isUnused(s *config.Server) bool {
	entries, err := os.ReadDir(s.DataDir)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	return !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		switch name := e.Name(); name {
		case datadir.Log:
			return s.WALDir == "" && datadir.HasOwn(s.DataDir, name)
		case datadir.Identity, datadir.Table, stoppedName, datadir.Certificates:
			return datadir.HasOwn(s.DataDir, name)
		default:
			return datadir.IsEarlierContent(name)
		}
	})
}

// moveRejoin moves a request to rejoin that was made before the data directory had etcd's layout.
func moveRejoin(dataDir, member string) error {
	r, err := readRejoin(dataDir)
	if r == nil || dataDir == member {
		return err
	}
	if err := os.MkdirAll(member, 0o700); err != nil {
		return err
	}
	if err := r.save(member); err != nil {
		return err
	}
	return removeRejoin(dataDir)
}

// KeepEtcdLayout completes etcd's layout of a data directory, whose member is in d. It marks d, and creates or removes
// the links. It does nothing if d is the data directory itself.
func (d *DataDir) KeepEtcdLayout(dataDir string, links bool) error {
	if d.Path == dataDir {
		return nil
	}
	err := mark(d.Path)
	for _, name := range linkedNames {
		link := filepath.Join(dataDir, name)
		_, missing := os.Stat(filepath.Join(d.Path, name))
		switch linked := datadir.IsLink(dataDir, name); {
		case linked && (!links || missing != nil):
			err = errors.Join(err, os.Remove(link))
		case !linked && links && missing == nil && !datadir.HasOwn(dataDir, name):
			err = errors.Join(err, os.Symlink(filepath.Join(datadir.Member, name), link))
		}
	}
	return err
}

// mark writes the file datadir.Snap, unless it exists.
func mark(member string) error {
	if datadir.IsMarked(member) {
		return nil
	}
	name := filepath.Join(member, datadir.Snap)
	if err := removeIfExists(name); err != nil { // a script may have created an empty directory
		return err
	}
	return writeDurably(name, []byte(markText))
}

// isMark reports whether a name in d is the file that marks etcd's layout.
func (d *DataDir) isMark(name string) bool { return name == datadir.Snap && datadir.IsMarked(d.Path) }

// checkEtcdLayout notices a deployment that expects etcd's layout in a directory that does not have it. A volume at
// datadir.Member would stay empty, so a new member does not start.
func checkEtcdLayout(dataDir string, log *slog.Logger) error {
	dir := filepath.Join(dataDir, datadir.Member)
	if _, err := os.Lstat(dir); err != nil || datadir.HasEtcdData(dataDir) { // ReadIdentity rejects the data of etcd
		return nil
	}
	if _, err := os.Stat(filepath.Join(dataDir, datadir.Identity)); err != nil && separateVolume(dir) {
		return fmt.Errorf("%s is a mount point or a link, but kvorum keeps its data in %s itself, so it would not "+
			"be on that volume: mount it at %[2]s, or set --data-dir=%[1]s", dir, dataDir)
	}
	log.Warn("the data is not in the subdirectory that etcd uses: scripts that copy, move or delete it have no "+
		"effect", "unused", dir, "data-dir", dataDir)
	return nil
}

// separateVolume reports whether a directory is a symbolic link or, on Linux, a mount point.
func separateVolume(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || info.Mode()&os.ModeSymlink != 0 {
		return err == nil && isDir(dir)
	}
	if dir, err = filepath.Abs(dir); err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil || !info.IsDir() {
		return false
	}
	mounts, _ := os.ReadFile("/proc/self/mounts") // other systems have none
	return slices.Contains(host.MountPoints(string(mounts)), dir)
}
