package bootstrap

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/takeover"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// Conversion replaces the files of etcd in a data directory by those of a member. All of it happens within the
// subdirectory "member", which may be a volume. After a crash, either etcd's files are unchanged or Finish continues:
//
//  1. Stage writes the new files to a directory of their own. etcd ignores it, and can still start.
//  2. Fence makes etcd fail. Otherwise it could start on a part of its files, with an old or empty store.
//  3. Commit renames that directory, and so decides for the new files.
//  4. Finish moves etcd's files aside and the new ones into place. The file datadir.Snap replaces the fence.
type Conversion struct {
	dataDir string
	dir     *DataDir // the subdirectory, locked
	logDir  string   // etcd's WAL directory
}

const (
	stagingName   = "converting" // the directory that Stage writes
	supportsName  = "supports"   // a file in the fence directory with the member ID passed to Fence, in hexadecimal
	candidacyName = "candidacy"  // a file within the fence with the takeover.Report of the staged files
)

func newConversion(dataDir, walDir string) *Conversion {
	member := filepath.Join(dataDir, datadir.Member)
	logDir := cmp.Or(walDir, filepath.Join(member, datadir.Log))
	return &Conversion{dataDir: dataDir, dir: &DataDir{Path: member}, logDir: logDir}
}

// OpenConversion locks a data directory with the data of etcd. walDir is the --wal-dir of etcd, or "".
func OpenConversion(dataDir, walDir string) (*Conversion, error) {
	c := newConversion(dataDir, walDir)
	member := c.dir.Path
	if !c.Committed() {
		for _, dir := range []string{dataDir, member} {
			if datadir.HasOwn(dir, datadir.Identity) || datadir.HasOwn(dir, datadir.Table) {
				return nil, fmt.Errorf("data directory %s contains the data of both etcd (in %s) and kvorum (in %s): "+
					"move one of them away", dataDir, filepath.Join(member, datadir.Snap), dir)
			}
		}
		if snap := filepath.Join(member, datadir.Snap); separateVolume(snap) {
			return nil, fmt.Errorf("%s is a mount point or a link, so it cannot be converted in place: run "+
				"\"kvorum import %s --data-dir NEW\"", snap, dataDir)
		}
	}
	if err := c.dir.acquire(); err != nil {
		return nil, err
	}
	return c, nil
}

// Close releases the lock. It deletes staged files, unless Stand or Commit was called.
func (c *Conversion) Close() error {
	_, keep, err := c.Candidacy()
	if err == nil && !keep {
		err = c.Discard()
	}
	return errors.Join(err, c.dir.Close())
}

// Discard deletes the staged files. It deletes the identity first, so that files left by a crash do not look complete.
func (c *Conversion) Discard() error {
	if err := removeIfExists(filepath.Join(c.staging(), datadir.Identity)); err != nil {
		return err
	}
	return os.RemoveAll(c.staging())
}

func (c *Conversion) staging() string { return filepath.Join(c.dir.Path, stagingName) }

// Stage writes the converted data to the staging directory, as Fill does. It replaces any data staged earlier.
func (c *Conversion) Stage(id Identity, load func(*state.Machine, *state.Loader) error) error {
	if err := c.Discard(); err != nil {
		return err
	}
	id.Converted = true
	return Fill(c.staging(), id, load)
}

// Fence durably keeps etcd from starting. Unless supports is 0, it also records that member ID.
func (c *Conversion) Fence(supports uint64) error {
	fence := filepath.Join(c.logDir, etcdwal.Fence)
	if err := os.MkdirAll(fence, 0o700); err != nil {
		return err
	}
	if err := durable.SyncDir(c.logDir); err != nil || supports == 0 {
		return err
	}
	return writeDurably(filepath.Join(fence, supportsName), fmt.Appendf(nil, "%x\n", supports))
}

// Fenced returns what Fence has recorded.
func (c *Conversion) Fenced() (fenced bool, supports uint64, err error) {
	fence := filepath.Join(c.logDir, etcdwal.Fence)
	if !isDir(fence) {
		return false, 0, nil
	}
	text, err := os.ReadFile(filepath.Join(fence, supportsName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	case err == nil:
		supports, err = strconv.ParseUint(strings.TrimSpace(string(text)), 16, 64)
	}
	if err != nil {
		return false, 0, fmt.Errorf("read %s: %w", fence, err)
	}
	// Sync the fence, because the process that wrote it may have crashed before syncing it.
	return true, supports, errors.Join(durable.SyncDir(fence), durable.SyncDir(c.logDir))
}

// Stand fences etcd, and records the report with which the member asks for votes. The staged files then outlive the
// process, because they may contain entries that the member's own log lacks.
func (c *Conversion) Stand(r takeover.Report) error {
	text, err := json.Marshal(r)
	if err := cmp.Or(err, durable.SyncDir(c.dir.Path)); err != nil {
		return err
	}
	if err := c.Fence(0); err != nil {
		return err
	}
	return writeDurably(filepath.Join(c.logDir, etcdwal.Fence, candidacyName), append(text, '\n'))
}

// Candidacy returns the report that Stand has recorded, or nil. staged reports whether its files are still staged.
func (c *Conversion) Candidacy() (r *takeover.Report, staged bool, err error) {
	fence := filepath.Join(c.logDir, etcdwal.Fence)
	text, exists, err := readMarker(fence, candidacyName)
	if !exists {
		return nil, false, err
	}
	r = new(takeover.Report)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, false, fmt.Errorf("read %s: %w", filepath.Join(fence, candidacyName), err)
	}
	d := DataDir{Path: c.staging()}
	staged = d.read() == nil && d.Identity.Member == r.Member && d.Identity.Others == ""
	return r, staged, nil
}

// Commit fences etcd, and commits to the staged files by renaming their directory.
func (c *Conversion) Commit() error {
	if err := c.Fence(0); err != nil {
		return err
	}
	return os.Rename(c.staging(), filepath.Join(c.dir.Path, newName(datadir.Converted)))
}

// Committed reports whether only Finish is left to do.
func (c *Conversion) Committed() bool { return datadir.UnfinishedConversion(c.dataDir) != "" }

// Finish puts the committed files in place. It returns a data directory with the unchanged files of etcd.
func (c *Conversion) Finish() (kept string, err error) {
	converted := datadir.UnfinishedConversion(c.dataDir)
	kept = keptFor(converted)
	if err := c.run(c.finishSteps(converted, kept)); err != nil {
		return "", fmt.Errorf("put the converted data in place: %w", err)
	}
	return kept, nil
}

// run makes each step durable before it takes the next.
func (c *Conversion) run(steps []func() error) error {
	for _, step := range steps {
		if err := errors.Join(durable.SyncDir(c.dir.Path), step()); err != nil {
			return err
		}
	}
	return durable.SyncDir(c.dir.Path)
}

// keptFor returns the directory to which etcd's files are moved. Its name has the same timestamp as the directory
// converted.
func keptFor(converted string) string {
	time := strings.TrimPrefix(filepath.Base(converted), datadir.Converted)
	return filepath.Join(filepath.Dir(converted), replacedPrefix+time)
}

// finishSteps returns the steps of Finish. After a crash they are all repeated.
func (c *Conversion) finishSteps(converted, kept string) []func() error {
	member, keptMember := c.dir.Path, filepath.Join(kept, datadir.Member)
	return []func() error{
		func() error {
			return errors.Join(os.MkdirAll(keptMember, 0o700), durable.SyncDir(kept))
		},
		func() error {
			if datadir.IsMarked(member) {
				return nil
			}
			return moveEntries(member, keptMember, only(datadir.Snap))
		},
		func() error { return mark(member) },
		func() error { return c.moveLog(kept) },
		func() error { return os.RemoveAll(filepath.Join(keptMember, datadir.Log, etcdwal.Fence)) },
		func() error { return moveEntries(converted, member, only(datadir.Table)) },
		func() error { return moveEntries(converted, member, only(datadir.Identity)) },
		func() error { return os.RemoveAll(converted) },
	}
}

// moveLog moves the log of etcd to the data directory kept. A log on another volume is set aside there, and kept gets
// a link to it.
func (c *Conversion) moveLog(kept string) error {
	keptMember := filepath.Join(kept, datadir.Member)
	if c.logDir == filepath.Join(c.dir.Path, datadir.Log) && !separateVolume(c.logDir) {
		return moveEntries(c.dir.Path, keptMember, only(datadir.Log))
	}
	if err := moveEntries(c.logDir, filepath.Join(c.logDir, filepath.Base(kept)), everything); err != nil {
		return err
	}
	target, err := filepath.Abs(filepath.Join(c.logDir, filepath.Base(kept)))
	if err == nil {
		err = os.Symlink(target, filepath.Join(keptMember, datadir.Log))
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}
