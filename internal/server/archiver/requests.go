package archiver

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/api"
)

// Backups serves requests for backups while Run runs. It works on all members, whether they lead or
// not.
type Backups struct {
	*Archiver
	Member Member
}

var _ api.Backups = Backups{}

// Location returns the backup destination in redacted form, since all users may read it.
func (b Backups) Location() string { return archive.Redacted(b.o.Location) }

// Interval returns the time between two backups.
func (b Backups) Interval() time.Duration { return b.o.Interval }

// NeedsIdentity reports whether the restore of a revision, or of the newest state if that is 0, needs a private key. Operators need
// the steps of a restore even if this member cannot list any backup, so its own setting then decides.
func (b Backups) NeedsIdentity(ctx context.Context, revision int64) bool {
	all, err := b.o.Archive.List(ctx)
	if err != nil || len(all.Backups) == 0 {
		return b.o.Archive.Encrypts()
	}
	return all.NeedsIdentity(revision)
}

// Last returns the status of backups as of when this member was last the leader. Error describes the last backup if it
// failed, and otherwise the last attempt to save changes.
func (b Backups) Last() api.LastBackup {
	last := api.LastBackup{Seen: b.survey.result()}
	if n := b.newest.Value(); n > 0 {
		last.Time = time.Unix(n, 0)
	}
	if n := b.restorable.Load(); n > 0 {
		last.Restorable = time.UnixMilli(n)
	}
	if failure := cmp.Or(b.failure.Load(), b.unsaved.Load()); failure != nil {
		last.Error = *failure
	}
	if rival := b.rival.Load(); rival != nil {
		last.Fork = *rival
	}
	return last
}

// Damaged returns the IDs of the backups and files of changes that the cluster has recorded as damaged, the oldest first.
func (b Backups) Damaged() []string { return slices.Sorted(maps.Keys(damageIn(b.Member.View()))) }

// List returns all backups, the newest first.
func (b Backups) List(ctx context.Context) (list []api.Backup, err error) {
	all, err := b.o.Archive.List(ctx)
	records := damageIn(b.Member.View())
	for _, one := range slices.Backward(all.Backups) {
		e := entry(one)
		if r, ok := records[e.ID]; ok {
			e.Damage, e.Recorded = cmp.Or(r.Error, "the file is damaged"), true
		}
		list = append(list, e)
	}
	return list, err
}

func entry(b archive.Backup) api.Backup {
	return api.Backup{ID: b.ID(), Time: b.Time, Revision: b.Revision, Size: b.Size, Encrypted: b.Encrypted}
}

var (
	errBusy    = status.Error(codes.ResourceExhausted, "kvorum: this member is already verifying a backup")
	errMissing = status.Error(codes.NotFound, "kvorum: there is no such backup")
)

// Save makes a backup of this member's data, after any backup in progress has finished. Once begun, the backup
// continues even if ctx ends.
func (b Backups) Save(ctx context.Context) (api.Backup, error) {
	done := make(chan result, 1)
	select {
	case b.requests <- done:
	case <-ctx.Done():
		return api.Backup{}, ctx.Err()
	}
	select {
	case r := <-done:
		if r.error != nil {
			return api.Backup{}, r.error
		}
		return entry(r.Backup), nil
	case <-ctx.Done():
		return api.Backup{}, ctx.Err()
	}
}

// Verify reads a backup or a file of changes, and records in the cluster whether it is damaged. A file that cannot be read is an
// error, and not damage.
func (b Backups) Verify(ctx context.Context, id string) (api.Backup, error) {
	all, err := b.o.Archive.List(ctx)
	if err != nil {
		return api.Backup{}, err
	}
	files := filesWith(id, all)
	if len(files) == 0 {
		return api.Backup{}, errMissing
	}
	if !b.verifying.TryLock() {
		return api.Backup{}, errBusy
	}
	defer b.verifying.Unlock()
	damaged, err := b.verify(ctx, files)
	if err != nil {
		return api.Backup{}, err
	}
	result, err := entry(files[0]), b.recordDamage(ctx, b.Member, id, damaged)
	switch {
	case damaged == nil: // if an earlier record remains, the leader deletes it after its next backup
	case err == nil:
		result.Damage, result.Recorded = damaged.Error(), true
	default:
		result.Damage = damaged.Error() + "; the cluster could not record that: " + err.Error()
	}
	return result, nil
}
