package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ArchiveOptions are the options of FromArchive.
type ArchiveOptions struct {
	// From names the archive. Its location may also be one snapshot or full backup, if no state is chosen.
	From archive.Options

	// AuthorityFile has the CA of the new cluster. Default: the one in DataDir, if there is one.
	AuthorityFile string

	// At and Revision choose a state of the past. Default: the newest one.
	At       time.Time
	Revision int64

	// History is the beginning of the ID of the history to restore. It is needed only if the
	// archive contains several.
	History string

	// DataDir is the data directory of the new cluster's only member. Existing content is moved to a subdirectory.
	DataDir string

	// BumpRevision is added to the highest revision in the archive, and everything before is
	// compacted. So clients that have seen later revisions notice that they have to read again.
	// 0 keeps revisions and history.
	BumpRevision uint64

	// Now is as in Options.
	Now time.Time

	// OldUsers restores the users and roles of the chosen state, even if later ones require authentication.
	OldUsers bool

	// HoldFormat keeps the data format of the backup. See state.Loader.HoldFormat.
	HoldFormat bool

	// Progress receives how much of a step is done, from time to time.
	Progress func(step string, done, total int64)
}

// Restored says what FromArchive has done.
type Restored struct {
	Revision int64     // revision of the last restored change
	Time     time.Time // a time at which Revision was the newest revision
	Kept     string    // directory with the earlier content of DataDir, or ""

	// UsersSaved is when the restored users and roles were saved, if they have replaced different ones of the restored state.
	UsersSaved time.Time

	// Warning has one line for each way in which the restored users and roles may grant more access than the newest
	// saved users and roles, or may not match the restored revision. The caller must show it.
	Warning string
}

// FromArchive makes the data directory of a cluster of one from a backup and the changes that
// continue it. It changes the directory only once it has all of them and knows that they are
// undamaged.
func FromArchive(ctx context.Context, o ArchiveOptions) (r Restored, err error) {
	if err := os.MkdirAll(o.DataDir, 0o700); err != nil {
		return r, fmt.Errorf("create data directory: %w", err)
	}
	if err := bootstrap.CheckStopped(o.DataDir); err != nil {
		return r, err
	}
	if info, err := os.Stat(o.From.Location); err == nil && !info.IsDir() {
		return o.fromFile(ctx, info.ModTime())
	}
	d, err := newDownload(ctx, o)
	if err != nil {
		return r, err
	}
	defer d.file.Close()
	all, p, err := d.chooseRetrying(ctx)
	if err != nil {
		return r, err
	}

	kept, err := o.replace(cmp.Or(p.partial, p.whole), all.HighestRevision(), func(m *state.Machine, l *state.Loader) error {
		if err := p.loadBase(ctx, l); err != nil {
			return err
		}
		return p.loadChanges(ctx, m, l, &o)
	})
	if err != nil {
		return r, err
	}
	return Restored{Revision: p.revision, Time: p.time, Kept: kept, UsersSaved: p.usersSaved, Warning: p.warning}, nil
}

// fromFile is FromArchive for one file. modified stands in for the time of a snapshot that does not record it.
func (o *ArchiveOptions) fromFile(ctx context.Context, modified time.Time) (r Restored, err error) {
	if !o.At.IsZero() || o.Revision != 0 || o.History != "" {
		return r, fmt.Errorf("%s has only one state: to choose one, name the directory of the backups", o.From.Location)
	}
	one := Options{Snapshot: o.From.Location, IdentityFile: o.From.IdentityFile, DataDir: o.DataDir, Progress: o.Progress}
	file, f, err := one.open(ctx)
	if err != nil {
		return r, err
	}
	defer file.Close()
	taken, takenErr := f.Taken()
	users, usersErr := readUsers(archive.Backup{}, f)
	if err := cmp.Or(f.CheckHash(file), takenErr, usersErr); err != nil {
		return r, fmt.Errorf("%s: %w", one.Snapshot, err)
	}
	r.Time = cmp.Or(taken, modified)
	r.Warning = "a single file lacks the changes that were saved after it: for the newest state, restore the directory or bucket of the backups.\n"
	if !users.enabled {
		r.Warning += "authentication is disabled in this file, so every client has full access.\n"
	}
	r.Kept, err = o.replace(f, 0, func(_ *state.Machine, l *state.Loader) error {
		err := etcdsnapshot.Load(ctx, f, l)
		r.Revision = int64(l.Revision())
		return err
	})
	return r, err
}

// replace sets the content of DataDir aside, and lets load fill it. newest is the last file that load uses, and highest
// the last revision that is known to have existed, or 0. After an error, the directory is unchanged.
func (o *ArchiveOptions) replace(
	newest *etcdfile.File, highest int64, load func(*state.Machine, *state.Loader) error,
) (kept string, err error) {
	kept, undo, err := bootstrap.SetAside(o.DataDir)
	if err != nil {
		return "", err
	}
	id := bootstrap.NewIdentity()
	err = bootstrap.Fill(o.DataDir, id, func(m *state.Machine, l *state.Loader) error {
		if err := o.storeCA(kept); err != nil {
			return err
		}
		if err := load(m, l); err != nil {
			return err
		}
		if err := continueAfterLoss(l, state.Revision(highest), o.BumpRevision, o.Now); err != nil {
			return err
		}
		format, err := newest.StateFormat()
		if err != nil {
			return err
		}
		return finish(l, onlyMember(id), o.HoldFormat, format)
	})
	if err != nil {
		return "", errors.Join(err, undo())
	}
	return kept, nil
}

// ErrNoBackup is the error for a location without a full backup.
var ErrNoBackup = errors.New("there is no backup")

// choose returns the newest backup that is not later than o.At and o.Revision.
func (o *ArchiveOptions) choose(backups []archive.Backup) (archive.Backup, error) {
	if len(backups) == 0 {
		return archive.Backup{}, fmt.Errorf("%w in %s: name the location of the backups", ErrNoBackup, archive.Redacted(o.From.Location))
	}
	for _, b := range slices.Backward(backups) {
		withinTime := o.At.IsZero() || !b.Time.After(o.At)
		withinRevision := o.Revision == 0 || b.Revision <= o.Revision
		if withinTime && withinRevision {
			return b, nil
		}
	}
	oldest := backups[0]
	return oldest, fmt.Errorf("the oldest backup was taken at %s and has revision %d",
		oldest.Time.Local().Format(time.DateTime), oldest.Revision)
}
