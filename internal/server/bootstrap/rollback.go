package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A rollback reverses a Conversion. It first renames the directory with the files of etcd to rollbackName. While that
// exists, kvorum refuses to start, and so does etcd, because of the file datadir.Snap or the fence.
const (
	rollbackName = datadir.Replacing + "rollback"

	// asideName is a file in rollbackName that names the directory to which kvorum's data is moved. It is deleted after
	// the move.
	asideName = "aside"
)

// RollbackCommand returns the command that prepares a data directory for etcd again. walDir may be empty.
func RollbackCommand(dataDir, walDir string) string {
	quote := func(dir string) string {
		absolute, _ := filepath.Abs(dir)
		return shell.Quote(cmp.Or(absolute, dir))
	}
	command := "kvorum rollback-to-etcd " + quote(dataDir)
	if walDir != "" {
		command += " --wal-dir " + quote(walDir)
	}
	return command
}

// RollBack makes a data directory usable by etcd again, at any stage of a conversion. It returns the directory to which
// it has moved the data of kvorum, or "" if there was none. After a crash, a second call continues.
//
// If kvorum has replaced the files of etcd, RollBack first calls check with the data directory that holds them, and
// stops if that returns an error.
func RollBack(dataDir, walDir string, check func(etcdDir string) error) (aside string, err error) {
	c := newConversion(dataDir, walDir)
	if _, err := os.Stat(c.dir.Path); err != nil {
		return "", fmt.Errorf("%s is not the data directory of an etcd member: %w", dataDir, err)
	}
	if err := c.dir.acquire(); err != nil {
		return "", err
	}
	defer c.dir.Close()
	steps, aside, err := c.planRollback(check)
	if err != nil {
		return "", err
	}
	if err := c.run(steps); err != nil {
		return "", fmt.Errorf("put the files of etcd back: %w: correct that, and run this command again", err)
	}
	return aside, nil
}

// planRollback returns the remaining steps of a rollback, and the directory to which they move the data of kvorum.
func (c *Conversion) planRollback(check func(etcdDir string) error) (steps []func() error, asidePath string, err error) {
	if c.Committed() {
		if _, err := c.Finish(); err != nil {
			return nil, "", err
		}
	}
	member := c.dir.Path
	restoring := filepath.Join(member, rollbackName)
	kept, aside := restoring, ""
	switch {
	case isDir(restoring):
		name, _, err := readMarker(restoring, asideName)
		if err != nil {
			return nil, "", err
		}
		aside = string(name)
	case datadir.HasEtcdData(c.dataDir):
		if !isDir(c.logDir) {
			return nil, "", fmt.Errorf("the log of etcd is not in %s: add the --wal-dir of etcd", c.logDir)
		}
		return []func() error{c.removeFence}, "", nil
	default:
		if kept, err = c.checkKept(check); err != nil {
			return nil, "", err
		}
		aside = newName(replacedPrefix)
		steps = append(steps,
			func() error { return writeDurably(filepath.Join(kept, asideName), []byte(aside)) },
			func() error { return os.Rename(kept, restoring) })
	}

	// A log on another volume was set aside there.
	etcdFiles := filepath.Join(restoring, datadir.Member)
	keptLog := filepath.Join(etcdFiles, datadir.Log)
	if target, err := os.Readlink(filepath.Join(kept, datadir.Member, datadir.Log)); err == nil {
		keptLog, c.logDir = target, filepath.Dir(target)
	}
	if aside != "" {
		asidePath = filepath.Join(member, aside)
		steps = append(steps,
			func() error { return c.dir.moveDataAside(aside, c.logDir, slog.New(slog.DiscardHandler)) },
			func() error { return errors.Join(removeRejoin(member), c.dir.KeepEtcdLayout(c.dataDir, false)) },
			func() error {
				return errors.Join(os.Remove(filepath.Join(restoring, asideName)), durable.SyncDir(restoring))
			})
	}
	return append(steps,
		func() error { return c.Fence(0) },
		func() error { return errors.Join(moveEntries(keptLog, c.logDir, everything), removeIfExists(keptLog)) },
		func() error {
			if !datadir.IsMarked(member) {
				return nil
			}
			return os.Remove(filepath.Join(member, datadir.Snap))
		},
		func() error { return moveEntries(etcdFiles, member, only(datadir.Snap)) },
		func() error { return os.RemoveAll(restoring) },
		c.removeFence,
	), asidePath, nil
}

// checkKept returns the newest directory with files of etcd that Finish has kept, if check accepts it.
func (c *Conversion) checkKept(check func(etcdDir string) error) (string, error) {
	for _, kept := range slices.Backward(datadir.SetAside(c.dir.Path)) {
		if datadir.HasEtcdData(kept) {
			// Release the lock during check, which takes the lock itself to read kvorum's data.
			if err := cmp.Or(c.dir.Close(), check(kept)); err != nil {
				return "", err
			}
			return kept, c.dir.acquire()
		}
	}
	return "", fmt.Errorf("%s has no files of etcd: they were deleted, or this member never ran etcd. Roll back the "+
		"other members, and add this one to etcd as a new member; or restore a snapshot in etcd", c.dataDir)
}

// removeFence lets etcd start again, and deletes the staged files.
func (c *Conversion) removeFence() error {
	if err := errors.Join(os.RemoveAll(filepath.Join(c.logDir, etcdwal.Fence)), durable.SyncDir(c.logDir)); err != nil {
		return err
	}
	return errors.Join(c.Discard(), removeRejoin(c.dataDir), removeIfExists(filepath.Join(c.dir.Path, reserveName)))
}
