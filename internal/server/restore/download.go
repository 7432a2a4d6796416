package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// download copies backups into a temporary file.
type download struct {
	ctx     context.Context
	o       ArchiveOptions
	archive *archive.Archive
	file    *os.File
	size    int64

	// base is the backup at the beginning of the file.
	base struct {
		name    archive.Backup
		content *etcdfile.File // nil until a backup has been downloaded
		size    int64
	}

	read, total int64 // compressed bytes downloaded and expected, for progress reports
}

func newDownload(ctx context.Context, o ArchiveOptions) (*download, error) {
	d := &download{ctx: ctx, o: o}
	o.From.Progress = func(read, _ int64) { o.Progress("Reading the backup", d.read+read, d.total) }
	var err error
	if d.archive, err = archive.Open(o.From); err != nil {
		return nil, err
	}
	if d.file, err = os.CreateTemp(o.DataDir, ".backup-*"); err != nil {
		return nil, err
	}
	// Without a name, nothing is left of the file after a crash.
	if err := os.Remove(d.file.Name()); err != nil {
		d.file.Close()
		return nil, err
	}
	return d, nil
}

// add downloads a backup or file of changes, appends it to the temporary file, and opens it.
func (d *download) add(b archive.Backup) (*etcdfile.File, error) {
	// An attempt that failed may have left a part of its content.
	if err := d.file.Truncate(d.size); err != nil {
		return nil, err
	}
	if _, err := d.file.Seek(d.size, io.SeekStart); err != nil {
		return nil, err
	}
	hash := etcdfile.NewStreamHash()
	if err := d.archive.Read(d.ctx, b, io.MultiWriter(d.file, hash)); err != nil {
		return nil, err
	}
	if err := hash.Check(); err != nil {
		return nil, err
	}
	end, err := d.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, err
	}
	size := end - d.size
	f, err := etcdfile.Open(io.NewSectionReader(d.file, d.size, size), size)
	d.size = end
	d.read += b.Size
	return f, err
}

// startWith makes the backup b the only content of the temporary file. It reuses an earlier download of b: during
// another download, a running server could replace its newest file of changes again, so that every attempt would fail.
func (d *download) startWith(b archive.Backup) (content *etcdfile.File, err error) {
	if d.base.content == nil || d.base.name != b {
		d.size, d.read, d.base.content = 0, 0, nil
		if content, err = d.add(b); err != nil {
			return nil, err
		}
		d.base.name, d.base.content, d.base.size = b, content, d.size
	}
	d.size, d.read = d.base.size, b.Size
	return d.base.content, nil
}

// A selection lists the backup and the changes that a restore loads.
type selection struct {
	base    *etcdfile.File
	changes []step
	whole   *etcdfile.File // the newest file that is loaded completely
	partial *etcdfile.File // the following file, if a part of it is loaded

	wholeName  archive.Backup
	users      *etcdfile.File // the file from which users and roles are restored; see users.go
	usersSaved time.Time      // see Restored
	warning    string         // warning about the restored users and roles, or ""

	revision int64 // the revision that the restore reaches
	time     time.Time
	history  lineage.ID // history ID of the last file that is loaded
}

// step loads the changes with revisions in (after, to].
type step struct {
	name      archive.Backup
	from      *etcdfile.File
	after, to int64
}

const (
	// readAttempts limits the attempts of a restore that fail after the archive was listed.
	readAttempts = 4

	// outageMax is how long a restore that has begun waits until the archive can be listed again.
	outageMax      = 30 * time.Second
	outageInterval = 500 * time.Millisecond
)

// chooseRetrying is choose with several attempts: the store may have an outage, and a server that still runs may
// replace a file of changes after it was listed. An archive that cannot be listed at first is an error at once, because
// its location is probably wrong.
func (d *download) chooseRetrying(ctx context.Context) (all archive.Content, p *selection, err error) {
	all, err = d.archive.List(ctx)
	for attempt := 1; err == nil; attempt++ {
		if p, err = d.choose(all); !errors.Is(err, archive.ErrUnreadable) || attempt == readAttempts {
			break
		}
		all, err = d.listAfterOutage(ctx)
	}
	return all, p, err
}

func (d *download) listAfterOutage(ctx context.Context) (archive.Content, error) {
	deadline := time.Now().Add(outageMax)
	for {
		all, err := d.archive.List(ctx)
		if err == nil || !d.archive.MayRecover(err) || time.Now().After(deadline) || !pause.For(ctx, outageInterval) {
			return all, err
		}
	}
}

// choose fetches the backup and the changes that the options ask for. It replaces what an earlier call has fetched.
func (d *download) choose(all archive.Content) (*selection, error) {
	own, err := all.Select(d.o.History)
	if err != nil {
		return nil, err
	}
	base, err := d.o.choose(own.Backups)
	if err != nil {
		return nil, err
	}
	if !base.History.IsZero() && base.History != own.Latest().History {
		// The backup belongs to an ancestor of the selected history. Fail if that ancestor has forked, because its
		// changes would be ambiguous.
		if _, err := all.Select(base.History.String()); err != nil {
			return nil, err
		}
	}
	changes := own.Continue(base)
	p, err := d.fetch(base, changes)
	if err != nil {
		return nil, err
	}
	return p, d.chooseUsers(p, changes[slices.Index(changes, p.wholeName)+1:], own)
}

// fetch downloads a backup and the changes that continue it, up to the requested time or revision.
func (d *download) fetch(base archive.Backup, changes []archive.Backup) (*selection, error) {
	d.total = base.Size
	for _, x := range changes {
		d.total += x.Size
	}
	from, err := d.startWith(base)
	if err != nil {
		return nil, err
	}
	p := &selection{base: from, whole: from, wholeName: base, revision: base.Revision, time: base.Time, history: base.History}
	for _, x := range changes {
		if p.revision == d.o.Revision {
			break
		}
		from, err := d.add(x)
		if err != nil {
			return nil, err
		}
		to, reached := x.Revision, x.Time
		whole := d.o.At.IsZero() || !x.Time.After(d.o.At)
		if at := d.o.At; !whole {
			r, err := etcdsnapshot.RevisionAt(from, at)
			if err != nil {
				return nil, err
			}
			to, reached = int64(r), at
		}
		if 0 < d.o.Revision && d.o.Revision < to {
			to = d.o.Revision
			written, err := etcdsnapshot.TimeOf(from, state.Revision(to))
			if err != nil {
				return nil, err
			}
			reached = cmp.Or(written, reached)
		}
		if to > p.revision {
			p.changes = append(p.changes, step{x, from, p.revision, to})
			p.revision, p.time = to, reached
			p.partial, p.history = from, x.History
		}
		if !whole || to < x.Revision {
			break
		}
		p.whole, p.wholeName, p.partial, p.history = from, x, nil, x.History
	}
	if p.revision < d.o.Revision {
		return nil, fmt.Errorf("the backups end at revision %d", p.revision)
	}
	return p, nil
}

// loadBase loads the keys and leases of the backup, and the users of the wanted state.
func (p *selection) loadBase(ctx context.Context, l *state.Loader) error {
	if err := etcdsnapshot.LoadUsers(p.users, l); err != nil {
		return err
	}
	return etcdsnapshot.LoadKeys(ctx, p.base, l)
}

// loadChanges loads the changes that follow the backup. Call it after loadBase.
func (p *selection) loadChanges(ctx context.Context, m *state.Machine, l *state.Loader, o *ArchiveOptions) error {
	for i, s := range p.changes {
		o.Progress("Applying changes", int64(i), int64(len(p.changes)))
		if err := etcdsnapshot.LoadChanges(ctx, s.from, l, state.Revision(s.after), state.Revision(s.to)); err != nil {
			return err
		}
	}
	if err := l.Commit(); err != nil {
		return err
	}
	// Verify the hashes of the changes: if files do not name their writer (see internal/backup/archive/writers.go), a clone's changes
	// can appear to continue the original cluster's files.
	if _, err := p.compareChanges(m); err != nil {
		return err
	}
	last := cmp.Or(p.partial, p.whole)
	if err := etcdsnapshot.LoadRemovals(m, l, p.whole, last); err != nil {
		return err
	}
	from, err := last.Lineage()
	if err != nil {
		return err
	}
	from.ID = cmp.Or(from.ID, p.history) // the file lacks the history ID if its writer did not know the ID
	return l.Continue(from)
}
