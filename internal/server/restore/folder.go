package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Folder is the keys with one prefix in a saved state.
type Folder struct {
	Revision int64
	Time     time.Time
	Keys     []plan.Key // in ascending order
}

// ReadFolder returns the keys with a prefix in the state that o selects. It restores that state into a temporary directory, which it
// removes again, so the keys pass all checks of a restore. o.DataDir and o.BumpRevision are ignored.
func ReadFolder(ctx context.Context, o ArchiveOptions, prefix string) (f Folder, err error) {
	if o.DataDir, err = os.MkdirTemp("", "kvorum-folder-*"); err != nil {
		return f, fmt.Errorf("set TMPDIR to a directory with space for twice the data: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.DataDir)) }()
	o.BumpRevision = 0
	r, err := FromArchive(ctx, o)
	if err != nil {
		return f, err
	}
	f.Revision, f.Time = r.Revision, r.Time

	m, err := state.Open(state.Options{Dir: filepath.Join(o.DataDir, datadir.Table), NoCompactions: true})
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	keys, err := m.View().Keys(0)
	if err != nil {
		return f, err
	}
	for key, pair := range keys.Each(state.Span{Key: []byte(prefix), End: []byte{0}}) {
		if !bytes.HasPrefix(key, []byte(prefix)) {
			break
		}
		value, err := pair.Value()
		if err != nil {
			return f, err
		}
		f.Keys = append(f.Keys, plan.Key{
			Name: string(key), Value: bytes.Clone(value), Revision: int64(pair.Mod), Lease: pair.Lease, Expires: state.Expires(keys, key),
		})
	}
	return f, ctx.Err()
}
