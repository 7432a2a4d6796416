package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/kvorum/kvorum/archive"
	"github.com/kvorum/kvorum/internal/rules/dataloss"
	"github.com/kvorum/kvorum/server/bootstrap"
	"github.com/kvorum/kvorum/state"
)

// ArchiveOptions are the options of FromArchive.
type ArchiveOptions struct {
	From archive.Options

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
	d, err := newDownload(ctx, o)
	if err != nil {
		return r, err
	}
	defer d.file.Close()
	all, p, err := d.chooseRetrying(ctx)
	if err != nil {
		return r, err
	}

	kept, undo, err := bootstrap.SetAside(o.DataDir)
	if err != nil {
		return r, err
	}
	id := bootstrap.NewIdentity()
	err = bootstrap.Fill(o.DataDir, id, func(m *state.Machine, l *state.Loader) error {
		if err := keepCA(o.DataDir, kept); err != nil {
			return err
		}
		if err := p.loadBase(ctx, l); err != nil {
			return err
		}
		if err := p.loadChanges(ctx, m, l, &o); err != nil {
			return err
		}
		if err := dataloss.Continue(l, state.Revision(all.HighestRevision()), o.BumpRevision); err != nil {
			return err
		}
		format, err := cmp.Or(p.partial, p.whole).StateFormat()
		if err != nil {
			return err
		}
		return finish(l, onlyMember(id), o.HoldFormat, format)
	})
	if err != nil {
		return r, errors.Join(err, undo())
	}
	return Restored{Revision: p.revision, Time: p.time, Kept: kept, Warning: p.warning}, nil
}

// choose returns the newest backup that is not later than o.At and o.Revision.
func (o *ArchiveOptions) choose(backups []archive.Backup) (archive.Backup, error) {
	if len(backups) == 0 {
		return archive.Backup{}, fmt.Errorf("there is no backup in %s", archive.Redacted(o.From.Location))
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
