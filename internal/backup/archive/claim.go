package archive

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Cluster describes a cluster that is about to write to an archive. It must be read after the archive was listed.
type Cluster struct {
	Lineage  lineage.Lineage
	Revision int64

	// Compare reports whether a file of changes matches the cluster's own data. known is false if the data cannot be
	// compared, for example after compaction. Compare may be nil.
	Compare func(changes Backup) (same, known bool)

	// Writer is the same on all members of the cluster, and changes whenever one of them starts, to a value that no copy
	// of the cluster gets. If it is zero, the files get no link.
	Writer lineage.ID
}

func (cluster Cluster) compare(x Backup) (same, known bool) {
	if cluster.Compare == nil {
		return false, false
	}
	return cluster.Compare(x)
}

// Claim is the permission of a cluster to write to an archive.
type Claim struct {
	id, parent lineage.ID // history IDs to write into tags

	history  lineage.ID // the lineage that the cluster's files belong to; equals id unless that is zero
	restored bool       // the cluster was restored, so files without a history ID belong to an ancestor

	link    link
	adopted bool // see Relinks
}

// ErrForeign is returned for a cluster that must not write to an archive.
var ErrForeign = errors.New("the backup destination belongs to another cluster")

// ErrBehind is returned if the archive has all of a cluster's changes and later ones too. This happens to a clone, or
// to a cluster whose disks were reverted, until it makes a change of its own.
var ErrBehind = errors.New("the backup destination has later changes of this cluster than the cluster itself")

// Claim permits a cluster to write to an archive that is empty, or contains its lineage or a related one.
func (c Content) Claim(cluster Cluster) (Claim, error) {
	claim, err := c.claimHistory(cluster)
	if err != nil || claim.id.IsZero() || cluster.Writer.IsZero() {
		return claim, err
	}
	w := c.writers(claim.id)
	claim.link, claim.adopted = w.linkFor(cluster)
	w.add(claim.link)
	// Reject a cluster that lacks saved changes: its backups would be the newest, and displace those that have the
	// changes.
	if x, behind := w.ahead(cluster); behind {
		return Claim{}, fmt.Errorf("%w: revision %d, saved at %s. If this server is a clone, give it its own "+
			"destination. If its disk was reverted, \"kvorum restore\" brings the changes back",
			ErrBehind, x.Revision, x.Time.Local().Format(time.DateTime))
	}
	return claim, nil
}

func (c Content) claimHistory(cluster Cluster) (Claim, error) {
	l, all := cluster.Lineage, c.spans()
	claim := Claim{id: l.ID, parent: l.Parent(), history: l.ID, restored: l.Origin == lineage.Restored}
	// The direct parent may have no files in this archive, so record the nearest ancestor that has.
	if i := slices.IndexFunc(l.Ancestors, func(a lineage.Ancestor) bool { _, ok := all[a.ID]; return ok }); i >= 0 {
		claim.parent = l.Ancestors[i].ID
	}
	if len(all) == 0 {
		return claim, nil
	}
	for id, parent := range c.tags {
		tagged := lineage.Lineage{ID: id}
		if !parent.IsZero() {
			tagged.Ancestors = []lineage.Ancestor{{ID: parent}}
		}
		if r := l.Compare(tagged); r != lineage.Unknown && r != lineage.Foreign && !l.ID.IsZero() {
			return claim, nil
		}
	}

	// If the cluster or the files lack a history ID, decide by the cluster's origin and data instead.
	if _, ok := all[lineage.ID{}]; ok && claim.restored {
		return claim, nil
	}
	newest := c.newestFile()
	lacksID := l.ID.IsZero() || newest.History.IsZero() || newest.inferred
	if lacksID && cluster.hasMade(c, newest) {
		if l.ID.IsZero() {
			claim.history = newest.History
		} else if claim.parent.IsZero() {
			claim.parent = newest.History
		}
		return claim, nil
	}
	return Claim{}, fmt.Errorf("%w, which saved revision %d at %s. If this server has lost its data, stop it, and "+
		"join it to that cluster or run \"kvorum restore\". Otherwise give this cluster its own destination",
		ErrForeign, newest.Revision, newest.Time.Local().Format(time.DateTime))
}

// hasMade reports whether a cluster appears to have made the newest file of an archive.
func (cluster Cluster) hasMade(c Content, newest Backup) bool {
	if cluster.Revision < newest.Revision {
		return false
	}
	if n := len(c.Changes); n > 0 && c.Changes[n-1].History == newest.History {
		if same, known := cluster.compare(c.Changes[n-1]); known {
			return same
		}
	}
	// The data cannot be compared. Reject a cluster that was bootstrapped with an ID, because it would have tagged its
	// files. Also reject a cluster with an ID if the newest file is a stray in a tagged archive: a foreign file must
	// not give a third cluster access.
	stray := len(c.tags) > 0 && !newest.inferred
	return cluster.Lineage.ID.IsZero() || (cluster.Lineage.Origin != lineage.Bootstrapped && !stray)
}

// newestFile returns the newest backup or changes of any lineage, or zero.
func (c Content) newestFile() Backup {
	if all := slices.Concat(c.Backups, c.Changes); len(all) > 0 {
		return slices.MaxFunc(all, byAge)
	}
	return Backup{}
}

// Tag returns b with the claim's history ID and link, which Save and SavePieces store beside the file.
func (claim Claim) Tag(b Backup) Backup {
	if !claim.id.IsZero() {
		b.History, b.parent, b.link, b.inferred = claim.id, claim.parent, claim.link, false
	}
	return b
}

// Owns reports whether the file b belongs to the lineage of the claiming cluster, rather than to an ancestor or another
// cluster.
func (claim Claim) Owns(b Backup) bool {
	return b.History == claim.history || (b.History.IsZero() && !claim.restored)
}

// Select returns the files of the cluster, and those of its ancestors that precede them.
func (claim Claim) Select(c Content) Content {
	if w, _, forked := claim.rival(c); forked {
		c = w.of(claim.link.writer, c)
	}
	all := c.spans()
	if _, ok := all[claim.history]; !ok && !claim.history.IsZero() {
		return c.within(all, append([]lineage.ID{claim.history}, all.line(claim.parent)...))
	}
	return c.within(all, all.line(claim.history))
}

// Relinks reports whether the claim links to a file that the cluster's earlier links did not cover, such as a late
// upload by a former leader. The lineage appears forked until the cluster saves changes with this claim.
func (claim Claim) Relinks() bool { return claim.adopted }

// Rival returns the newest changes that a second writer has saved in the lineage of the cluster, if that was recently
// enough for it to be still running.
func (claim Claim) Rival(c Content, now time.Time) (Backup, bool) {
	_, x, found := claim.rival(c)
	return x, found && now.Sub(x.Time) <= otherHistoryAge
}

func (claim Claim) rival(c Content) (w *writers, newest Backup, found bool) {
	if claim.link.writer.IsZero() {
		return nil, Backup{}, false
	}
	w = c.writers(claim.id)
	w.add(claim.link)
	newest, found = w.rival(claim.link.writer)
	return w, newest, found
}

// Superseded reports whether a restored copy of the cluster has used the archive, and the cluster has saved nothing
// since. A restore then chooses that copy without asking.
func (claim Claim) Superseded(c Content) bool {
	all := c.spans()
	_, ok := all[claim.history]
	return ok && all.superseded(claim.history)
}

// otherHistoryAge is how long the files of another lineage are kept after it has last written: it may still be running.
const otherHistoryAge = 24 * time.Hour

// expired returns the files that a cluster may delete. Its retention also covers the backups of its ancestors. Another
// branch expires as a whole, once it is older than all backups that are kept.
func (claim Claim) expired(c Content, keep Retention, now time.Time) []Backup {
	own, all := claim.Select(c), c.spans()
	old, oldest := own.expired(keep, now)
	w, rival, forked := claim.rival(c)
	last := func(b Backup) Backup { // returns the newest file of the other branch that b belongs to
		if forked && b.History == claim.id {
			return rival
		}
		return all[b.History].last
	}
	ended := func(b Backup) bool { return now.Sub(last(b).Time) > otherHistoryAge }
	deleting := len(own.Backups) > 0 && oldest != own.Backups[0]
	old = slices.DeleteFunc(old, func(b Backup) bool {
		shared := !claim.Owns(b) || (forked && w.contains(rival.link.writer, b))
		return shared && !ended(b)
	})
	if !deleting {
		return old
	}

	selected := map[Backup]bool{}
	for _, b := range slices.Concat(own.Backups, own.Changes) {
		selected[b] = true
	}
	line := all.line(claim.history)
	for _, b := range slices.Concat(c.Backups, c.Changes) {
		// Never delete the files of an unrelated cluster. They exist if two clusters claimed an empty archive at once.
		related := slices.ContainsFunc(all.line(b.History), func(id lineage.ID) bool {
			_, present := all[id]
			return slices.Contains(line, id) && (present || !id.IsZero())
		})
		if !selected[b] && related && ended(b) && byAge(last(b), oldest) < 0 {
			old = append(old, b)
		}
	}
	return old
}

// ErrEncrypted is returned by CheckEncryption.
var ErrEncrypted = errors.New("the backups at this destination are encrypted, and this one would not be")

// Encrypts reports whether new files are encrypted.
func (a *Archive) Encrypts() bool { return len(a.recipients) > 0 }

// CheckEncryption returns ErrEncrypted if the archive has no public keys, but the newest backup or changes in its
// content are encrypted.
func (a *Archive) CheckEncryption(c Content) error {
	newest, _ := c.Newest(time.Time{})
	if !a.Encrypts() && (newest.Encrypted || c.newestFile().Encrypted) {
		return ErrEncrypted
	}
	return nil
}
