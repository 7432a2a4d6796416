package restore

import (
	"context"

	"github.com/kvorum/kvorum/internal/backup/archive"
)

// AuthEnabled reports whether authentication is enabled in a snapshot file.
func AuthEnabled(snapshot string) (bool, error) {
	return Options{Snapshot: snapshot}.AuthEnabled(context.Background())
}

// AuthEnabled reports whether authentication is enabled in o.Snapshot.
func (o Options) AuthEnabled(ctx context.Context) (bool, error) {
	o.SkipHashCheck, o.Progress = true, func(string, int64, int64) {}
	file, f, err := o.open(ctx)
	if err != nil {
		return false, err
	}
	defer file.Close()
	u, err := readUsers(archive.Backup{}, f)
	return u.enabled, err
}
