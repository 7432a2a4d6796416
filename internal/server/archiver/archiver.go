// Package archiver makes backups at intervals. The leader does it, and has nothing to remember:
// the archive itself shows when the next backup is due. So another member takes over as soon as
// it leads, and a backup that a client has made counts too.
package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Options of an Archiver. Metrics and Check may be missing.
type Options struct {
	Archive  *archive.Archive
	Location string        // the archive's location, as reported to clients
	Pieces   bool          // backups share pieces, instead of being whole files
	Interval time.Duration // time between backups
	Changes  time.Duration // how often the changes since the last backup are saved; 0: never
	Keep     archive.Retention
	DataDir  string // the member's data directory, to warn if the archive shares its disk; may be ""

	// Check is the interval between checks of the archive, and so the retry delay after a failure.
	// Default: one minute.
	Check time.Duration

	Metrics *metric.Registry
	Log     *slog.Logger
}

// Member is the member whose data is saved.
type Member interface {
	Status() memberinfo.Status
	View() *state.View
	Snapshot() (*state.Snapshot, error)
	Propose(ctx context.Context, command []byte) (state.Outcome, error)
}

// Archiver makes the backups of one member.
type Archiver struct {
	o            Options
	triedChanges atomic.Bool            // this member has tried to save changes since it became leader
	failure      atomic.Pointer[string] // error of the last backup; nil if it succeeded
	unsaved      atomic.Pointer[string] // error of the last attempt to save changes; nil if it succeeded
	rival        atomic.Pointer[string] // describes a second writer; nil: there is none
	relink       atomic.Bool            // list and claim the archive again before saving changes: see archive.Claim.Relinks
	continuous   atomic.Bool            // the saved changes continue a backup, so they can be restored
	restorable   atomic.Int64           // Unix time in milliseconds up to which such changes are saved; 0: none are
	held         chan struct{}          // closed when Hold is released; nil without Hold
	requests     chan chan<- result     // clients' requests for a backup
	verifying    sync.Mutex             // held while a client verifies a backup
	due          chan struct{}          // capacity 1: see checkNow
	known        archive.Backup         // the newest backup seen as leader; used only by Run
	pruned       archive.Backup         // known at the last deletion of expired backups; used only by Run
	claim        archive.Claim          // permission to write to the archive, as of when known was found; used only by Run
	writer       writer                 // the cluster's writer identity for claim; used only by Run
	newest       *metric.Gauge          // Unix time of the newest backup
	changesSaved *metric.Gauge          // Unix time up to which changes are saved
	failures     *metric.Counter
	survey       survey
}

// result is the response to a request for a backup.
type result struct {
	archive.Backup
	error
}

// New returns an Archiver, which does nothing until Run is called.
func New(o Options) *Archiver {
	o.Check = cmp.Or(o.Check, time.Minute)
	o.Metrics.GaugeFunc("kvorum_backup_changes_interval_seconds", "Configured time between two saves of changes; 0 if they are not saved.", o.Changes.Seconds)
	return &Archiver{
		o:            o,
		due:          make(chan struct{}, 1),
		requests:     make(chan chan<- result),
		newest:       o.Metrics.Gauge("kvorum_backup_newest_timestamp_seconds", "Time of the newest backup, as of when this member was last the leader; 0 for none."),
		changesSaved: o.Metrics.Gauge("kvorum_backup_changes_timestamp_seconds", "Time up to which all changes are saved, as of when this member was last the leader."),
		failures:     o.Metrics.Counter("kvorum_backup_failures_total", "Failed attempts to save or delete backups or changes."),
	}
}

// Run makes backups whenever the member leads, until ctx ends.
func (a *Archiver) Run(ctx context.Context, m Member) {
	var running sync.WaitGroup
	defer running.Wait()
	if a.o.Changes > 0 {
		running.Go(func() { (&changes{archiver: a, member: m}).run(ctx) })
	}
	// A bucket is always shared, and listing it costs money.
	if scheme, err := config.BackupSchemeOf(a.o.Location); err == nil && scheme == config.DirectoryScheme {
		running.Go(func() { a.survey.run(ctx, a.o.Archive) })
	}
	tick := time.NewTicker(min(a.o.Check, a.o.Interval))
	defer tick.Stop()
	compared := a.o.DataDir == ""
	for {
		if !a.writes(m) {
			a.known = archive.Backup{}
			a.rival.Store(nil)
			a.continuous.Store(false)
		} else {
			if !compared && a.o.Archive.SharesDisk(ctx, a.o.DataDir) {
				a.o.Log.Warn("the backups are on the same disk as the data, and would be lost with it; if their directory should be a share, check that it is mounted", "directory", a.o.Location)
			}
			compared = true
			err := a.saveIfDue(ctx, m)
			a.failure.Store(nil)
			if err != nil && ctx.Err() == nil {
				text := err.Error()
				a.failure.Store(&text)
				a.failures.Inc()
				a.warn(err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-a.due:
		case r := <-a.requests:
			b, err := a.saveOnRequest(ctx, m)
			if err == nil {
				a.newest.Set(b.Time.Unix())
			}
			r <- result{b, err}
		}
	}
}

// Hold suspends automatic backups until release is called. Call it before Run. A server releases the hold once its
// start is committed to the Raft log: until then, its files could not be told apart from the files of a copy of its
// disk.
func (a *Archiver) Hold() (release func()) {
	a.held = make(chan struct{})
	return func() {
		close(a.held)
		a.checkNow()
	}
}

// writes reports whether m should make automatic backups: it is the leader, and no Hold is in effect.
func (a *Archiver) writes(m Member) bool {
	select {
	case <-a.held:
		return leads(m)
	default:
		return a.held == nil && leads(m)
	}
}

// leads reports whether m is the leader and has finished its recovery after startup.
func leads(m Member) bool {
	s := m.Status()
	return s.Leader == s.Member && s.Recovery == nil
}

// CheckAccess returns an error if this member could not save a backup.
func (a *Archiver) CheckAccess(ctx context.Context) error { return a.o.Archive.CheckAccess(ctx) }

// checkNow lets Run look at the archive at once.
func (a *Archiver) checkNow() {
	select {
	case a.due <- struct{}{}:
	default:
	}
}

// warn reports a failure, and how old the newest backup is.
func (a *Archiver) warn(err error) {
	attrs := []any{"error", err, "next-attempt-in", a.o.Check}
	newest := time.Unix(a.newest.Value(), 0)
	if a.newest.Value() > 0 {
		attrs = append(attrs, "newest-backup", newest)
	}
	if time.Since(newest) > 2*a.o.Interval {
		a.o.Log.Error("there is no recent backup, and making one failed", attrs...)
	} else {
		a.o.Log.Warn("could not make a backup", attrs...)
	}
}

// saveIfDue makes a backup if isDue requires it. After any new backup, also a manual one, it deletes expired ones.
func (a *Archiver) saveIfDue(ctx context.Context, m Member) error {
	// S3 charges per 1,000 listed names, so first list only the files since a.known. List everything only if a.known
	// was deleted, a backup is due or new, a file is damaged, or there may be a second writer.
	view := m.View()
	damaged := damageIn(view)
	if a.known.Revision > 0 && a.writer == newWriter(view.Lineage.ID, view.Runs()) && a.rival.Load() == nil && len(damaged) == 0 {
		recent, err := a.o.Archive.ListSince(ctx, a.known.Time)
		if err != nil {
			return err
		}
		if _, forked := a.claim.Rival(recent, time.Now()); !forked && !a.isDue(recent) && a.known.ID() == a.pruned.ID() {
			return nil
		}
	}
	all, err := a.o.Archive.List(ctx)
	if err != nil {
		return err
	}
	var due bool
	now := time.Now()
	err = withClaim(m, all, archive.Backup{}, func(c claimant) error {
		if err := a.checkEncryption(all); err != nil {
			a.known = archive.Backup{} // the next check lists the whole archive again
			a.relink.Store(true)       // stops the saving of changes too
			return err
		}
		a.claim, a.writer = c.claim, c.writer
		a.checkRival(all, now)
		due = a.isDue(all) || damaged.foundBetween(a.known.Time, now)
		// Wait for the first attempt to save changes: a new chain of changes must begin before its backup.
		if due = due && (a.o.Changes == 0 || a.triedChanges.Load()); !due {
			return nil
		}
		b, err := a.save(ctx, m, c)
		if err != nil {
			return err
		}
		a.known = b
		a.continuous.Store(true)
		a.newest.Set(b.Time.Unix())
		attrs := []any{"revision", b.Revision, "bytes", b.Size, "took", time.Since(now)}
		if b.Pieces {
			attrs = append(attrs, "new-bytes", b.Added)
		}
		a.o.Log.Info("made a backup", attrs...)
		return nil
	})
	isNew := err == nil && a.known.Revision > 0 && a.known.ID() != a.pruned.ID()
	if err == nil {
		a.forgetDamage(ctx, m, damaged, all, isNew)
	}
	if (!due && !isNew) || ctx.Err() != nil {
		return err
	}
	a.pruned = a.known
	// Prune even after a failed backup, to make room if the destination is full. Read the clock again: relative to now,
	// the new backup would be dated in the future, and could be deleted first.
	return errors.Join(err, a.o.Archive.PruneFor(ctx, a.claim, a.o.Keep, time.Now()))
}

// checkEncryption returns an error if this member would add unencrypted data to encrypted backups.
func (a *Archiver) checkEncryption(all archive.Content) error {
	if err := a.o.Archive.CheckEncryption(all); err != nil {
		return fmt.Errorf("%w: this member has no --backup-recipients. Set them, or give --backup-to a new destination", err)
	}
	return nil
}

// checkRival reports a second writer in the history of the cluster.
func (a *Archiver) checkRival(all archive.Content, now time.Time) {
	if a.claim.Relinks() {
		a.relink.Store(true)
	}
	x, found := a.claim.Rival(all, now)
	if !found {
		a.rival.Store(nil)
		return
	}
	text := fmt.Sprintf("A copy of this cluster has saved changes that this one does not have, last at %s "+
		"(revision %d). If it is a clone, stop it or give it its own --backup-to. If the disks of this cluster were "+
		"reverted, these are the lost changes. A restore asks which branch to use.",
		x.Time.Local().Format(time.DateTime), x.Revision)
	a.failures.Inc()
	if a.rival.Swap(&text) == nil {
		a.o.Log.Error("the backup destination has a second writer", "detail", text)
	}
}

// isDue reports whether the archive needs a new backup. It also updates a.known, a.continuous and a.newest.
func (a *Archiver) isDue(all archive.Content) bool {
	now, own := time.Now(), a.claim.Select(all)
	newest, ok := own.Newest(now.Add(time.Millisecond))
	// An upgraded cluster needs a tagged backup: only that separates its older files from later ones without a tag.
	if !ok || !a.claim.Owns(newest) || a.claim.Tag(newest).History != newest.History {
		a.continuous.Store(false)
		return true
	}
	// A wrong clock may have dated an old backup in the future. Once that time has passed, the old backup sorts as the
	// newest despite its lower revision. Make a new backup to supersede it.
	if newest.Revision < a.known.Revision {
		return true
	}
	a.known = newest
	a.continuous.Store(own.Continuous())
	a.newest.Set(newest.Time.Unix())
	// A second writer may have replaced or deleted the files that the last changes continue.
	if n := len(own.Changes); a.rival.Load() != nil && n > 0 && own.Changes[n-1].Revision > own.Latest().Revision {
		return true
	}
	changesHaveGap := a.o.Changes > 0 && !own.Continuous()
	return now.Sub(newest.Time) >= a.o.Interval || changesHaveGap || a.claim.Superseded(all)
}

// saveOnRequest makes a backup for a client.
func (a *Archiver) saveOnRequest(ctx context.Context, m Member) (b archive.Backup, err error) {
	all, err := a.o.Archive.List(ctx)
	if err != nil {
		return b, err
	}
	if err := a.checkEncryption(all); err != nil {
		return b, err
	}
	err = withClaim(m, all, archive.Backup{}, func(c claimant) (err error) {
		b, err = a.save(ctx, m, c)
		return err
	})
	return b, err
}

func (a *Archiver) save(ctx context.Context, m Member, c claimant) (archive.Backup, error) {
	b := c.claim.Tag(archive.Backup{Time: time.Now(), Revision: int64(c.Revision)})
	file, err := etcdsnapshot.NewWriter(ctx, c.Snapshot)
	if err != nil {
		return b, err
	}
	if a.o.Pieces {
		b.VerifyReused = len(damageIn(m.View())) > 0
		b, err = a.o.Archive.SavePieces(ctx, b, file)
		if b.Damaged > 0 && ctx.Err() == nil {
			a.o.Log.Error("pieces of earlier backups are damaged or cannot be read; new backups do not use them. \"kvorum backup verify --all\" shows which backups are damaged", "pieces", b.Damaged)
		}
		if b.Unlocked != nil && ctx.Err() == nil {
			a.failures.Inc()
			a.o.Log.Error("the backup is complete, but Object Lock may not protect it", "error", b.Unlocked)
		}
		return b, err
	}
	return a.o.Archive.Save(ctx, b, file.WriteSnapshot)
}
