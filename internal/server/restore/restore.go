// Package restore makes the data directory of a new cluster's member from a snapshot, from
// backups, or from the data directory of a stopped member.
package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Options of a restore. Members that restore the same file with the same InitialCluster,
// Token, BumpRevision and HoldFormat form a cluster.
type Options struct {
	Snapshot       string // name of the file
	IdentityFile   string // has the private key of age, if the file is encrypted
	DataDir        string // must be empty or not exist
	WALDir         string // "": in DataDir. Otherwise it must be empty: the first start fills it
	Name           string // this member's name in InitialCluster
	InitialCluster config.InitialCluster
	Token          string      // "": derived from the file, which keeps members of the old cluster out
	PeerURLs       config.URLs // this member's peer URLs

	// EtcdLayout puts the files in the subdirectory "member" of DataDir, as etcd's tools do.
	EtcdLayout bool

	// SkipHashCheck permits a file that does not end with a hash, or with a wrong one.
	SkipHashCheck bool

	// BumpRevision is added to the revision, and everything before is compacted. So clients
	// that have seen later revisions than the snapshot's notice that they have to read again.
	BumpRevision uint64

	// Now, unless it is zero, replaces a positive BumpRevision with one that also skips the revisions of earlier restores: see
	// bump.go. Several initial members could not agree on it.
	Now time.Time

	// HoldFormat keeps the data format of the snapshot. See state.Loader.HoldFormat.
	HoldFormat bool

	// Progress receives how much of a step is done, from time to time.
	Progress func(step string, done, total int64)
}

// Run restores a snapshot.
func Run(ctx context.Context, o Options) error {
	settings := config.Server{Name: o.Name, InitialCluster: o.InitialCluster, InitialAdvertisePeerURLs: o.PeerURLs}
	if err := settings.CheckBootstrap(ctx); err != nil {
		return err
	}
	if o.WALDir != "" {
		if entries, err := os.ReadDir(o.WALDir); len(entries) > 0 || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
			return fmt.Errorf("wal-dir %q not empty or could not be read: choose another one", o.WALDir)
		}
	}
	file, f, err := o.open(ctx)
	if err != nil {
		return err
	}
	defer file.Close()

	if o.Token == "" {
		hash, err := f.Hash(file)
		if err != nil {
			return fmt.Errorf("%s: %w", o.Snapshot, err)
		}
		o.Token = fmt.Sprintf("%s %x+%d", config.DefaultToken, hash, o.BumpRevision)
		if !o.Now.IsZero() {
			o.Token += fmt.Sprint(" ", o.Now.UnixMicro())
		}
	}
	own, _ := o.InitialCluster.Seed(o.Name)
	id := bootstrap.Identity{Cluster: o.InitialCluster.ClusterID(o.Token), Member: own.MemberID(o.Token)}
	fill := bootstrap.Fill
	if o.EtcdLayout {
		fill = bootstrap.FillForEtcd
	}
	return fill(o.DataDir, id, func(_ *state.Machine, l *state.Loader) error {
		if err := o.fill(ctx, id, l, f, file); err != nil {
			return fmt.Errorf("%s: %w", o.Snapshot, err)
		}
		return nil
	})
}

// open opens the snapshot. The caller must close the file.
func (o *Options) open(ctx context.Context) (etcdfile.SnapshotFile, *etcdfile.File, error) {
	file, err := etcdfile.OpenSnapshot(ctx, o.Snapshot, etcdfile.SnapshotOptions{IdentityFile: o.IdentityFile, TempDir: o.DataDir})
	if err != nil {
		return file, nil, err
	}
	f, err := etcdfile.Open(&etcdfile.Observed{From: file, Report: func(read int64) error {
		o.Progress("Restoring", min(read, file.Size), file.Size)
		return ctx.Err()
	}}, file.Size)
	if err == nil && !o.SkipHashCheck && !f.Hashed() {
		err = etcdfile.ErrNoHash
	}
	if err != nil {
		file.Close()
		return file, nil, fmt.Errorf("%s: %w", o.Snapshot, err)
	}
	return file, f, nil
}

// fill loads the snapshot and checks its hash concurrently. It returns both errors, because the load error locates the
// damage.
func (o *Options) fill(ctx context.Context, id bootstrap.Identity, l *state.Loader, f *etcdfile.File, file io.ReaderAt) error {
	checked := make(chan error, 1)
	go func() {
		if o.SkipHashCheck {
			checked <- nil
		} else {
			checked <- f.CheckHash(file)
		}
	}()
	loadErr := o.load(ctx, id, l, f)
	return errors.Join(<-checked, loadErr)
}

// load loads the snapshot, applies o.BumpRevision, and stores the initial members.
func (o *Options) load(ctx context.Context, id bootstrap.Identity, l *state.Loader, f *etcdfile.File) error {
	if err := etcdsnapshot.Load(ctx, f, l); err != nil {
		return err
	}
	if err := continueAfterLoss(l, 0, o.BumpRevision, o.Now); err != nil {
		return err
	}
	format, err := f.StateFormat()
	if err != nil {
		return err
	}
	var initialMembers []state.Member
	for _, seed := range o.InitialCluster {
		initialMembers = append(initialMembers, state.Member{ID: state.MemberID(seed.MemberID(o.Token)), PeerURLs: seed.PeerURLs})
	}
	return finish(l, member.Genesis(id.Cluster, initialMembers), o.HoldFormat, format)
}

// finish completes a restore. With hold, the new cluster has the data format of its source.
func finish(l *state.Loader, g state.Genesis, hold bool, sourceFormat uint32) error {
	if hold {
		l.HoldFormat()
		g.Format = sourceFormat
	}
	return l.FinishOnDisk(g)
}
