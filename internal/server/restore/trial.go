package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// ClusterHash returns the result of a running cluster's HashKV for a revision. ok is false if it is compacted.
type ClusterHash func(revision int64) (hash uint32, compacted int64, ok bool, err error)

// Trial is the result of a successful trial restore.
type Trial struct {
	Revision int64
	Time     time.Time
	Hash     uint32 // HashKV of the restored store
	Changes  int    // files of changes whose hash was compared
	Cluster  bool   // Hash was compared with that of the cluster
}

// Try restores backups into a temporary directory within o.DataDir, and reopens the result. It compares three kinds of
// hashes: the loaded backup against its file, the changes against the hashes that the leader recorded, and the whole
// store against the running cluster, unless cluster is nil. o.BumpRevision is ignored.
func Try(ctx context.Context, o ArchiveOptions, cluster ClusterHash) (t Trial, err error) {
	if o.DataDir, err = os.MkdirTemp(o.DataDir, "kvorum-trial-*"); err != nil {
		return t, fmt.Errorf("set TMPDIR to a directory with space for twice the data: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.DataDir)) }()
	d, err := newDownload(ctx, o)
	if err != nil {
		return t, err
	}
	defer d.file.Close()
	_, p, err := d.chooseRetrying(ctx)
	if err != nil {
		return t, err
	}
	t.Revision, t.Time = p.revision, p.time

	var want uint32
	id := bootstrap.NewIdentity()
	err = bootstrap.Fill(o.DataDir, id, func(m *state.Machine, l *state.Loader) (err error) {
		if err := p.loadBase(ctx, l); err != nil {
			return err
		}
		if err := p.compareBase(m, l); err != nil {
			return err
		}
		if err := p.loadChanges(ctx, m, l, &o); err != nil {
			return err
		}
		if cluster != nil {
			if want, t.Cluster, err = compactLike(cluster, m, l); err != nil {
				return err
			}
		}
		return l.FinishOnDisk(onlyMember(id))
	})
	if err != nil {
		return t, err
	}

	m, err := state.Open(state.Options{Dir: filepath.Join(o.DataDir, datadir.Table), NoCompactions: true})
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	if t.Changes, err = p.compareChanges(m); err != nil {
		return t, err
	}
	got, err := m.View().HashKV(0)
	if err != nil {
		return t, err
	}
	if t.Hash = got.Hash; got.HashRevision != t.Revision {
		return t, fmt.Errorf("the restored store has revision %d instead of %d", got.HashRevision, t.Revision)
	}
	if t.Cluster && t.Hash != want {
		return t, fmt.Errorf("at revision %d, the restored store has the hash %d, but the cluster has %d",
			t.Revision, t.Hash, want)
	}
	return t, nil
}

// compareBase compares the loaded backup with its file.
func (p *selection) compareBase(m *state.Machine, l *state.Loader) error {
	if err := l.Commit(); err != nil {
		return err
	}
	got, err := m.View().HashKV(0)
	if err != nil {
		return err
	}
	want, err := p.base.HashKV(0)
	if err == nil && got.Hash != want.Hash {
		err = fmt.Errorf("the restored backup has the hash %d, but its file has %d", got.Hash, want.Hash)
	}
	return err
}

// compactLike returns the hash of a cluster at the loaded revision. A hash depends on the compacted revision, so it
// compacts the loaded store as far as the cluster. ok is false if the hashes cannot be compared.
func compactLike(cluster ClusterHash, m *state.Machine, l *state.Loader) (hash uint32, ok bool, err error) {
	if err := l.Commit(); err != nil {
		return 0, false, err
	}
	view := m.View()
	hash, compacted, ok, err := cluster(int64(view.Revision))
	if err != nil || !ok || state.Revision(compacted) < view.Compacted {
		return 0, false, err
	}
	if state.Revision(compacted) > view.Compacted {
		err = l.Compact(state.Revision(compacted))
	}
	return hash, true, err
}

// compareChanges checks the restored changes against the hash in each file's name, and returns the number of files
// checked. A hash also covers the revision before the file's first change, so a file is skipped if that revision may
// have been compacted.
func (p *selection) compareChanges(m *state.Machine) (compared int, err error) {
	s, err := m.Snapshot()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	inBase, err := p.base.Compacted()
	if err != nil {
		return 0, err
	}
	for _, step := range p.changes {
		x := step.name
		inFile, err := step.from.Compacted()
		if err != nil {
			return 0, err
		}
		if !etcdsnapshot.HasRemovals(step.from) || x.After <= max(inBase, inFile) || step.to < x.Revision {
			continue
		}
		hash, err := etcdsnapshot.HashChanges(s, state.Revision(x.After-1), state.Revision(x.Revision))
		if err != nil {
			return 0, err
		}
		if hash != x.Hash {
			return 0, fmt.Errorf("revisions %d to %d were restored with the hash %08x, but saved with %08x, so "+
				"the changes in %s* do not continue the files before them. If a copy of the cluster has written to the "+
				"destination, move its files away, or restore an earlier state with --revision or --at",
				x.After, x.Revision, hash, x.Hash, x.ID())
		}
		compared++
	}
	return compared, nil
}
