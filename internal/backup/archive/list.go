package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Backup is a snapshot in an archive, or the changes that continue one.
type Backup struct {
	Time      time.Time `json:"time"`     // when the data was read, in whole milliseconds
	Revision  int64     `json:"revision"` // revision of the last change
	Size      int64     `json:"size"`     // stored size in bytes
	Encrypted bool      `json:"encrypted"`

	// History is zero if the cluster had no history ID. See history.go.
	History  lineage.ID `json:"history,omitzero"`
	parent   lineage.ID
	inferred bool // the file has no tag; inferHistories has set History
	link     link // see writers.go

	// Pieces is set if the backup consists of pieces, which other backups may share. Size is then their total size.
	Pieces bool `json:"pieces,omitempty"`

	// VerifyReused makes SavePieces read every piece that it reuses, instead of a sample.
	VerifyReused bool `json:"-"`

	// Added is the size of the pieces that SavePieces has added.
	Added int64 `json:"-"`

	// Damaged is the number of pieces of earlier backups that SavePieces found damaged or unreadable, and did not
	// reuse.
	Damaged int `json:"-"`

	// Unlocked is set by SavePieces if the backup is complete, but Object Lock may not protect all of its pieces.
	Unlocked error `json:"-"`

	// After is set only for a file of changes, which begins after this revision. It equals Revision if no keys have
	// changed.
	After int64 `json:"-"`

	// Hash is set only for a file of changes. A member uses it to recognize the changes as its own.
	Hash uint32 `json:"-"`

	// Begins marks a file of changes that starts a new chain: it does not continue the earlier files, so the chain can
	// be restored only after a new backup.
	Begins bool `json:"-"`

	// follows replaces Time for ordering if Time is in the future. It is the time of the newest file with a lower
	// revision. See place.
	follows time.Time
}

const (
	timeFormat      = "20060102T150405.000Z"
	snapshotSuffix  = ".db.zst"
	changesSuffix   = ".changes.zst"
	piecesSuffix    = ".pieces" // follows encryptedSuffix if the pieces are encrypted
	encryptedSuffix = ".age"
	sumSuffix       = ".sha256"
)

// IsChanges reports whether b is a file of changes rather than a snapshot.
func (b Backup) IsChanges() bool { return b.After > 0 }

// ID returns what identifies a backup in its archive.
func (b Backup) ID() string {
	return fmt.Sprintf("%s-r%d", b.Time.UTC().Format(timeFormat), b.Revision)
}

func (b Backup) name() string {
	name := b.ID()
	switch {
	case b.Pieces && b.Encrypted:
		return name + fmt.Sprintf("-%d%s%s", b.Size, encryptedSuffix, piecesSuffix)
	case b.Pieces:
		return name + fmt.Sprintf("-%d%s", b.Size, piecesSuffix)
	case b.Begins:
		name += fmt.Sprintf("-begin-%08x%s", b.Hash, changesSuffix)
	case b.IsChanges():
		name += fmt.Sprintf("-after-%d-%08x%s", b.After, b.Hash, changesSuffix)
	default:
		name += snapshotSuffix
	}
	if b.Encrypted {
		name += encryptedSuffix
	}
	return name
}

// parseName returns false for files that are not backups.
func parseName(name string) (b Backup, ok bool) {
	date, rest, _ := strings.Cut(name, "-r")
	t, err := time.Parse(timeFormat, date)
	if err != nil {
		return b, false
	}
	b.Time = t
	if n, _ := fmt.Sscanf(rest, "%d-begin-%08x", &b.Revision, &b.Hash); n == 2 {
		b.Begins, b.After = true, b.Revision
	} else {
		_, _ = fmt.Sscanf(rest, "%d-after-%d-%08x", &b.Revision, &b.After, &b.Hash)
	}
	list := ""
	if list, b.Pieces = strings.CutSuffix(name, piecesSuffix); b.Pieces {
		_, _ = fmt.Sscanf(rest, "%d-%d", &b.Revision, &b.Size)
	}
	b.Encrypted = strings.HasSuffix(list, encryptedSuffix)
	return b, b.name() == name
}

// place returns the time by which files are ordered, normally b.Time. A time in the future means that the writer's
// clock or the local clock is wrong. Such a file is ordered by revision instead: directly after the files with lower
// revisions.
func (b Backup) place() time.Time {
	if b.follows.IsZero() {
		return b.Time
	}
	return b.follows
}

// byAge compares the age of two files, the older one first.
func byAge(a, b Backup) int {
	return cmp.Or(a.place().Compare(b.place()), a.Time.Compare(b.Time), cmp.Compare(a.Revision, b.Revision))
}

// unknownPlace is the ordering time (see place) of a file dated in the future if no file with a lower revision is dated
// in the past.
var unknownPlace = time.Unix(0, 0)

// findPlaces sets Backup.follows for the files that are dated in the future, so that byAge can order them.
func findPlaces(all []Backup, now time.Time) {
	now = now.Add(time.Millisecond) // Save rounds up
	slices.SortFunc(all, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), b.Time.Compare(a.Time))
	})
	newest := unknownPlace // latest time among the files with lower revisions
	for i := range all {
		if b := &all[i]; b.Time.After(now) {
			b.follows = newest
		} else if b.Time.After(newest) {
			newest = b.Time
		}
	}
}

// Content is what an archive contains, oldest first. If it may contain several lineages, call Select before the
// methods that choose files.
type Content struct {
	Backups []Backup
	Changes []Backup

	tags map[lineage.ID]lineage.ID // maps the history ID in each tag to its parent; includes tags of unfinished files
}

// List returns the backups and files of changes whose upload is complete.
func (a *Archive) List(ctx context.Context) (Content, error) {
	return a.ListSince(ctx, time.Time{})
}

// ListSince is like List, but omits files older than since. In a bucket it costs less than List, which reads the
// names of all files.
func (a *Archive) ListSince(ctx context.Context, since time.Time) (Content, error) {
	from := ""
	if !since.IsZero() {
		from = since.UTC().Format(timeFormat)
	}
	files, err := a.store.list(ctx, from)
	if err != nil {
		return Content{}, fmt.Errorf("list the backups: %w", err)
	}
	return complete(files, time.Now()), nil
}

func complete(files map[string]int64, now time.Time) (c Content) {
	c.tags = map[lineage.ID]lineage.ID{}
	tagged, links := map[string]Backup{}, map[string]link{}
	for name := range files {
		if b, ok := parseTag(name); ok {
			tagged[b.name()], c.tags[b.History] = b, cmp.Or(c.tags[b.History], b.parent)
		} else if b, ok := parseLink(name); ok {
			links[b.name()] = b.link
		}
	}
	var all []Backup
	for name, size := range files {
		b, ok := parseName(name)
		if _, finished := files[name+sumSuffix]; ok && finished {
			b.History, b.parent, b.link = tagged[name].History, tagged[name].parent, links[name]
			if !b.Pieces {
				b.Size = size
			}
			all = append(all, b)
		}
	}
	findPlaces(all, now)
	slices.SortFunc(all, byAge)
	inferHistories(all)
	for _, b := range all {
		if b.IsChanges() {
			c.Changes = append(c.Changes, b)
		} else {
			c.Backups = append(c.Backups, b)
		}
	}
	return c
}

// without returns the files for which drop returns false.
func (c Content) without(drop func(Backup) bool) Content {
	c.Backups = slices.DeleteFunc(slices.Clone(c.Backups), drop)
	c.Changes = slices.DeleteFunc(slices.Clone(c.Changes), drop)
	return c
}

// Newest returns the newest backup that contains nothing newer than a time, and false if there
// is none. The zero time means any.
func (c Content) Newest(at time.Time) (Backup, bool) {
	for _, b := range slices.Backward(c.Backups) {
		if at.IsZero() || !b.Time.After(at) {
			return b, true
		}
	}
	return Backup{}, false
}

// Continue returns the changes that continue a backup, in the order in which they have to be
// applied. Each may begin with changes that those before it contain too.
func (c Content) Continue(b Backup) (chain []Backup) {
	// A file with Begins starts a new chain, so collect only the chain during which b was made. Sort it by revision,
	// because the clocks of successive leaders may differ.
	for _, x := range c.Changes {
		if !x.continues(b) {
			continue
		} else if x.Begins && byAge(x, b) > 0 {
			break
		} else if x.Begins {
			chain = nil
		} else if x.Revision > b.Revision || (x.Revision == b.Revision && byAge(x, b) > 0) {
			chain = append(chain, x)
		}
	}
	slices.SortStableFunc(chain, func(a, b Backup) int { return cmp.Compare(a.Revision, b.Revision) })
	reached := b.Revision
	return slices.DeleteFunc(chain, func(x Backup) bool {
		if x.After > reached {
			return true // a gap: the revisions between reached and x.After are missing
		}
		reached = x.Revision
		return false
	})
}

// Latest returns the backup or the changes with the newest state that can be restored. It is
// zero if there is none.
func (c Content) Latest() Backup {
	b, _ := c.Newest(time.Time{})
	if chain := c.Continue(b); len(chain) > 0 && b.Revision > 0 {
		return chain[len(chain)-1]
	}
	return b
}

// NeedsIdentity reports whether the restore of a revision, or of the newest state if that is 0, may read an encrypted file. A restore
// reads its backup and the changes that continue it, and takes the users from the newest file.
func (c Content) NeedsIdentity(revision int64) bool {
	var base Backup
	for _, b := range c.Backups {
		if revision == 0 || b.Revision <= revision {
			base = b
		}
	}
	return slices.ContainsFunc(slices.Concat(c.Backups, c.Changes), func(b Backup) bool { return b.Encrypted && byAge(b, base) >= 0 })
}

// HighestRevision returns the highest revision of all backups and changes.
func (c Content) HighestRevision() (highest int64) {
	for _, b := range slices.Concat(c.Backups, c.Changes) {
		highest = max(highest, b.Revision)
	}
	return highest
}

// Continuous reports whether there is a backup that the current chain of changes continues: no new chain
// (Backup.Begins) has started since the newest backup.
func (c Content) Continuous() bool {
	newest, ok := c.Newest(time.Time{})
	return ok && !slices.ContainsFunc(c.Changes, func(x Backup) bool {
		return x.Begins && x.continues(newest) && byAge(x, newest) > 0
	})
}

// Retention says which backups are kept. The newest one always is.
type Retention struct {
	Count int           // 0: any number
	Age   time.Duration // 0: any age

	// Interval is the time between scheduled backups. Count of those cover a certain span of time. If additional backups
	// have displaced them, one older backup per interval is kept to cover that span. 0: only Count matters.
	Interval time.Duration
}

// keeps reports whether each of the backups, which are ordered by age, is within the retention.
//
// Among the displaced backups, it keeps the first of each interval on the clock. That choice does not depend on later
// backups, so repeated deletions do not widen the gaps. At most about twice Count backups remain.
func (keep Retention) keeps(backups []Backup, now time.Time) []bool {
	kept := make([]bool, len(backups))
	covered := false // a kept backup is as old as the oldest of Count scheduled ones would be
	for i, b := range slices.Backward(backups) {
		newer, at := len(backups)-1-i, b.place()
		tooOld := keep.Age > 0 && now.Sub(at) > keep.Age && !at.Equal(unknownPlace)
		beginsInterval := i == 0 || !backups[i-1].place().Truncate(keep.Interval).Equal(at.Truncate(keep.Interval))
		counts := keep.Count == 0 || newer < keep.Count
		if kept[i] = newer == 0 || (!tooOld && (counts || (beginsInterval && !covered))); kept[i] {
			span := backups[len(backups)-1].place().Sub(at)
			covered = keep.Interval == 0 || int64(span/keep.Interval) >= int64(keep.Count-1)
		}
	}
	return kept
}

// unfinishedAge is the age at which a backup without a checksum is no longer being uploaded.
const unfinishedAge = 24 * time.Hour

// expired returns the files that may be deleted, and the oldest backup that is kept. Those files are the backups
// outside the retention, and the changes that precede oldest.
func (c Content) expired(keep Retention, now time.Time) (old []Backup, oldest Backup) {
	kept := keep.keeps(c.Backups, now)
	for i, b := range c.Backups {
		if !kept[i] {
			old = append(old, b)
		}
	}
	if first := slices.Index(kept, true); first >= 0 {
		oldest = c.Backups[first]
		for _, x := range c.Changes {
			if byAge(x, oldest) < 0 {
				old = append(old, x)
			}
		}
	}
	return old, oldest
}

// Prune deletes the backups that need not be kept, the changes before the oldest one that is
// left, and the remains of interrupted uploads. It acts for the history of the newest file. Only
// one call may run at a time.
func (a *Archive) Prune(ctx context.Context, keep Retention, now time.Time) error {
	return a.prune(ctx, now, func(all Content) []Backup {
		return Claim{history: all.newestFile().History}.expired(all, keep, now)
	})
}

// PruneFor is Prune for the cluster that has a claim.
func (a *Archive) PruneFor(ctx context.Context, claim Claim, keep Retention, now time.Time) error {
	return a.prune(ctx, now, func(all Content) []Backup { return claim.expired(all, keep, now) })
}

func (a *Archive) prune(ctx context.Context, now time.Time, expired func(Content) []Backup) error {
	files, err := a.store.list(ctx, "")
	if err != nil {
		return fmt.Errorf("list the backups: %w", err)
	}
	all := complete(files, now)
	for _, b := range expired(all) {
		err = errors.Join(err, a.Delete(ctx, b))
	}
	made := map[string]bool{} // by ID: whether a complete backup is stored in pieces
	for _, b := range all.Backups {
		made[b.ID()] = b.Pieces
	}
	for name := range files {
		b, ok := parseName(name)
		if !ok {
			b, ok = parseTag(name)
		}
		if !ok {
			b, ok = parseLink(name)
		}
		if !ok {
			continue
		}
		_, finished := files[b.name()+sumSuffix]
		abandoned := now.Sub(b.Time) > unfinishedAge
		superseded := b.Pieces && made[b.ID()]
		if !finished && (abandoned || superseded) {
			err = errors.Join(err, a.store.remove(ctx, name))
		}
	}
	a.store.removeUnfinished(ctx, now.Add(-unfinishedAge))
	if now.Sub(a.piecesPruned).Abs() >= pruneInterval {
		done, pruneErr := a.prunePieces(ctx, now.Add(-unneededAge))
		if done {
			a.piecesPruned = now
		}
		err = errors.Join(err, pruneErr)
		a.pieces.removeUnfinished(ctx, now.Add(-unfinishedAge))
	}
	if err != nil {
		err = fmt.Errorf("delete old backups: %w", err)
	}
	return err
}

// Delete deletes a backup or changes.
func (a *Archive) Delete(ctx context.Context, b Backup) error {
	// Delete the checksum first, so that List ignores the file even if the remaining steps fail (AR1).
	err := a.store.remove(ctx, b.name()+sumSuffix)
	if err == nil {
		err = a.store.remove(ctx, b.name())
	}
	for _, name := range b.labels() {
		if err == nil {
			err = a.store.remove(ctx, name)
		}
	}
	return err
}
