package httpapi

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/health/procedure"
)

// Backups are the automatic backups of a cluster.
type Backups interface {
	// Location returns the directory or bucket, and Interval the time between two backups.
	Location() string
	Interval() time.Duration

	// NeedsIdentity reports whether the restore of a revision, or of the newest state if that is 0, needs a private key.
	NeedsIdentity(ctx context.Context, revision int64) bool

	// Last returns what a member knows of the last backup since it became leader. It does not block.
	Last() LastBackup

	// List returns all backups, the newest first.
	List(ctx context.Context) ([]Backup, error)

	// Save makes a backup now.
	Save(ctx context.Context) (Backup, error)

	// Damaged returns the IDs of the files that the cluster has recorded as damaged. It does not block.
	Damaged() []string

	// Verify reads a backup or a file of changes, and records whether it is damaged.
	Verify(ctx context.Context, id string) (Backup, error)
}

// LastBackup is the result of the last backup.
type LastBackup = health.LastBackup

// Backup is a backup that was read back and compared when it was made.
type Backup struct {
	ID        string
	Time      time.Time
	Revision  int64
	Size      int64
	Encrypted bool

	Damage   string // what a verification has found, or ""
	Recorded bool   // the cluster remembers the damage
}

func backupOf(b Backup) *apiclient.Backup {
	return &apiclient.Backup{
		ID: b.ID, Time: health.Time{Time: b.Time}, Revision: b.Revision, Size: b.Size, Encrypted: b.Encrypted,
		Verified: b.Damage == "", Error: b.Damage, Recorded: b.Recorded,
	}
}

var errNoBackups = status.Error(codes.FailedPrecondition, "kvorum: there are no automatic backups: set --backup-to on all members")

// backupStore serves the routes of automatic backups.
type backupStore struct{ *member }

func (bs backupStore) listBackups(r *request) (*apiclient.Backups, error) {
	response := &apiclient.Backups{Backups: []apiclient.Backup{}}
	if bs.options.Backups == nil {
		return response, nil
	}
	location := bs.options.Backups.Location()
	response.Location = &location
	all, err := bs.options.Backups.List(r.ctx)
	for _, b := range all {
		response.Backups = append(response.Backups, *backupOf(b))
	}
	return response, err
}

func (bs backupStore) startBackup(r *request) (*apiclient.Backup, error) {
	if bs.options.Backups == nil {
		return nil, errNoBackups
	}
	b, err := bs.options.Backups.Save(r.Context())
	return backupOf(b), err
}

func (bs backupStore) verifyBackup(r *request) (*apiclient.Backup, error) {
	if bs.options.Backups == nil {
		return nil, errNoBackups
	}
	b, err := bs.options.Backups.Verify(r.Context(), r.PathValue("id"))
	return backupOf(b), err
}

// restoreSteps returns how to restore the cluster on the machine of this member, or a folder or a copy anywhere.
func (bs backupStore) restoreSteps(r *request) (*procedure.Restore, error) {
	if bs.options.Backups == nil {
		return nil, errNoBackups
	}
	revision, err := r.number64("revision", 0, 1, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	own, _ := bs.backend.View().Member(bs.backend.Status().Member)
	from := procedure.Backups{Location: bs.options.Backups.Location(), Encrypted: bs.options.Backups.NeedsIdentity(r.ctx, revision)}
	steps := procedure.ToRestore(from, revision, procedure.Member{
		Name: own.Name, PeerURLs: own.PeerURLs, OwnCA: bs.options.Machine().OwnCA,
	})
	return &steps, nil
}
