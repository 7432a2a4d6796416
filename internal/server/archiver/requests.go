package archiver

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/api"
)

// Backups serves requests for backups while Run runs. It works on all members, whether they lead or
// not.
type Backups struct{ *Archiver }

var _ api.Backups = Backups{}

// Location returns the backup destination in redacted form, since all users may read it.
func (b Backups) Location() string { return archive.Redacted(b.o.Location) }

// Interval returns the time between two backups.
func (b Backups) Interval() time.Duration { return b.o.Interval }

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

// List returns all backups, the newest first.
func (b Backups) List(ctx context.Context) (list []api.Backup, err error) {
	all, err := b.o.Archive.List(ctx)
	for _, one := range slices.Backward(all.Backups) {
		list = append(list, entry(one))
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

// Verify reads a backup and compares it with its checksum. If it differs, both the backup and
// the error are returned.
func (b Backups) Verify(ctx context.Context, id string) (api.Backup, error) {
	all, err := b.o.Archive.List(ctx)
	if err != nil {
		return api.Backup{}, err
	}
	i := slices.IndexFunc(all.Backups, func(one archive.Backup) bool { return one.ID() == id })
	if i < 0 {
		return api.Backup{}, errMissing
	}
	if !b.verifying.TryLock() {
		return api.Backup{}, errBusy
	}
	defer b.verifying.Unlock()
	return entry(all.Backups[i]), b.o.Archive.Check(ctx, all.Backups[i])
}
