package archiver

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Between backups, the changes since the last one are saved every few seconds. The history in
// the table is the queue: while the archive is unavailable, nothing piles up elsewhere.
//
// To limit the number of files, a recent, small file is replaced by a file that also contains the later changes. If
// there is a gap, because the history was compacted before it was saved or because the cluster was restored, a new
// chain is started instead (archive.Backup.Begins), which makes a backup due.

const (
	growAge   = time.Minute // a file of changes is replaced only while it is younger than this
	growBytes = 1 << 20

	marksInterval = time.Second // how often the time of the current revision is recorded
	marksMax      = 1 << 12
)

// changes saves the changes while this member leads.
type changes struct {
	archiver *Archiver
	member   Member

	last  archive.Backup      // the newest changes in the archive; zero if that is not known
	seen  bool                // the archive was listed since this member became leader
	claim archive.Claim       // permission to write to the archive, derived from its last listing
	by    writer              // the cluster's writer identity when claim was obtained
	since time.Time           // when the first changes in last were saved
	saved summary             // summary of the state that last contains; zero if unknown
	index state.Index         // last index at which the state equaled saved; 0 if unknown
	marks []etcdsnapshot.Mark // times of the revisions after last.After

	failing bool
}

// summary differs between two states if a file of changes would differ.
type summary struct {
	revision, compacted state.Revision
	users               usersSummary
	leases              [sha256.Size]byte
}

// usersSummary differs between two states with different users or roles.
type usersSummary struct {
	revision uint64
	enabled  bool // as in etcd, enabling authentication does not raise the revision
}

func summarize(s *state.Snapshot) (summary, error) {
	users, err := s.Users()
	if err != nil {
		return summary{}, err
	}
	leases, err := etcdsnapshot.HashLeases(s)
	return summary{s.Revision, s.Compacted, usersSummary{uint64(users.Revision()), users.Enabled()}, leases}, err
}

// run saves changes whenever the member leads, until ctx ends.
func (c *changes) run(ctx context.Context) {
	tick := time.NewTicker(min(c.archiver.o.Changes, marksInterval))
	defer tick.Stop()
	var next time.Time
	released := c.archiver.held
	for {
		if !c.archiver.writes(c.member) {
			c.last, c.seen = archive.Backup{}, false // another member may save changes now
			c.archiver.triedChanges.Store(false)
		} else if c.mark(time.Now()); !time.Now().Before(next) {
			began := time.Now()
			err := c.save(ctx)
			c.report(ctx, began, err)
			if !c.archiver.triedChanges.Swap(true) {
				c.archiver.checkNow()
			}
			next = time.Now().Add(c.archiver.o.Changes)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-released:
			released = nil
		}
	}
}

// report records the result of save in the metrics and the status. Of consecutive failures, it logs only the first.
func (c *changes) report(ctx context.Context, began time.Time, err error) {
	a := c.archiver
	switch {
	case ctx.Err() != nil:
		return
	case err == nil:
		a.changesSaved.Set(began.Unix())
		if a.continuous.Load() {
			a.restorable.Store(began.UnixMilli())
		}
		a.unsaved.Store(nil)
	default:
		a.failures.Inc()
		text := err.Error()
		a.unsaved.Store(&text)
		if !c.failing {
			a.o.Log.Warn("could not save the changes since the last backup; retrying", "error", err, "interval", a.o.Changes)
		}
	}
	if err == nil && c.failing {
		a.checkNow()
		a.o.Log.Info("saving changes again")
	}
	c.failing = err != nil
}

// mark remembers the time of the current revision.
func (c *changes) mark(now time.Time) {
	at := c.member.View().Revision
	if n := len(c.marks); n > 0 && (c.marks[n-1].Revision == at || now.UnixMilli() <= c.marks[n-1].Time.UnixMilli()) {
		return
	}
	if len(c.marks) == marksMax { // the archive has been unavailable for a long time: drop every second mark
		for i := range marksMax / 2 {
			c.marks[i] = c.marks[2*i+1]
		}
		c.marks = c.marks[:marksMax/2]
	}
	c.marks = append(c.marks, etcdsnapshot.Mark{Time: now, Revision: at})
}

// save stores the changes made since c.last, if there are any.
func (c *changes) save(ctx context.Context) (err error) {
	if c.archiver.relink.Swap(false) {
		c.seen = false
	}
	if !c.seen {
		if err := c.resume(ctx); err != nil {
			return err
		}
	}
	if c.last.After > 0 && c.member.View().Index == c.index {
		return nil
	}
	snapshot, err := c.member.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	by, err := writerOf(snapshot)
	if err != nil {
		return err
	}
	if by != c.by { // a member has started, or the history ID has changed
		c.seen = false
		defer c.archiver.checkNow()
		return c.save(ctx)
	}
	now := time.Now()
	current, err := summarize(snapshot)
	if err != nil {
		return err
	}
	if c.last.After > 0 && current == c.saved {
		c.index = snapshot.Index
		return nil
	}

	next := c.claim.Tag(archive.Backup{Time: now, Revision: int64(snapshot.Revision), After: c.last.Revision})
	compacted := int64(snapshot.Compacted)
	// A change of users has no revision, so a restore can date it only by the files saved before and after it. Neither
	// of those files may be replaced.
	usersChanged := current.users != c.saved.users
	grows := c.last.After > 0 && !c.last.Begins && compacted <= c.last.After && !usersChanged &&
		now.Sub(c.since) < growAge && c.last.Size < growBytes
	if grows {
		next.After = c.last.After
	} else if c.last.After == 0 || compacted > next.After {
		next.After, next.Begins = next.Revision, true
	}
	if next.Hash, err = etcdsnapshot.HashChanges(snapshot, state.Revision(next.After-1), snapshot.Revision); err != nil {
		return err
	}
	c.trimMarks(state.Revision(next.After))
	file, err := etcdsnapshot.NewChangesWriter(ctx, snapshot, state.Revision(next.After), c.marks)
	if err != nil {
		return err
	}
	if next, err = c.archiver.o.Archive.Save(ctx, next, file.WriteSnapshot); err != nil {
		return err
	}
	replaced := c.last
	c.last, c.saved, c.index = next, current, snapshot.Index
	if next.Begins {
		c.archiver.continuous.Store(false)
		c.archiver.checkNow()
	}
	if usersChanged {
		c.since = time.Time{} // keeps the new file from being replaced
	} else if !grows {
		c.since = now
	} else if next.Time.After(replaced.Time) { // with equal times, the new file may have the replaced file's name
		return c.archiver.o.Archive.Delete(ctx, replaced)
	}
	return nil
}

// trimMarks drops the marks of the revisions up to and including after.
func (c *changes) trimMarks(after state.Revision) {
	first := slices.IndexFunc(c.marks, func(m etcdsnapshot.Mark) bool { return m.Revision > after })
	if first < 0 {
		first = len(c.marks)
	}
	c.marks = slices.Delete(c.marks, 0, first)
}

// resume lists and claims the archive. It sets c.last to the cluster's newest file of changes if that file matches this
// member's data, and otherwise to zero, which starts a new chain.
func (c *changes) resume(ctx context.Context) error {
	all, err := c.archiver.o.Archive.List(ctx)
	if err != nil {
		return err
	}
	return withClaim(c.member, all, c.last, func(cl claimant) error {
		if err := c.archiver.checkEncryption(all); err != nil {
			return err
		}
		// If there is a second writer, start a new chain. No chain then mixes the changes of both.
		_, forked := cl.claim.Rival(all, time.Now())
		begins := forked && !c.last.IsChanges()
		c.last, c.saved, c.index = archive.Backup{}, summary{}, 0
		own := slices.DeleteFunc(cl.claim.Select(all).Changes, func(x archive.Backup) bool { return !cl.claim.Owns(x) })
		if len(own) == 0 && cl.writer.history == c.by.history {
			c.last = cl.own // Prune has deleted this file because it precedes the oldest backup; continue from it anyway
		} else if len(own) > 0 && !begins {
			same, _, err := cl.compare(own[len(own)-1])
			if err != nil {
				return err
			}
			if same {
				c.last = own[len(own)-1]
			}
		}
		c.seen, c.claim, c.by = true, cl.claim, cl.writer
		return nil
	})
}
