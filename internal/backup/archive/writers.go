package archive

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A history ID is copied with a disk, so a clone, or a cluster that was reverted to a copy, saves different changes
// under the same ID and the same revisions. A second empty file beside each backup and file of changes, its link,
// tells them apart. It names the writer, and the changes of an earlier writer that it continues:
//
//	20261222T151626.123Z-r4711.db.zst.by-WRITER.history
//	20261222T151626.123Z-r4711.db.zst.by-WRITER-after-EARLIER-4700.history
//
// A writer is a cluster between two starts of any of its members (see Cluster.Writer). Successive leaders are the same
// writer, so their files may overlap. A copy of a disk must start before it saves anything, which makes it a new
// writer.
//
// The links of one lineage normally form a line. If two writers have saved changes that the other does not continue,
// the lineage has forked, and each end is a Branch. Files of early versions have no links: such
// files belong to every branch.
//
// WR1: a writer names only changes that it has compared with its own data, unless compaction prevents that. In that
// case it saves a new beginning, so no changes are applied across the link.

// link is the parsed name of a link file. It is zero for a backup without a link.
type link struct {
	writer lineage.ID
	after  lineage.ID // the earlier writer whose changes writer continues; zero if none
	upTo   int64      // the last revision that writer took over from the earlier writer
}

const linkInfix = ".by-"

func (b Backup) linkName() string {
	name := b.name() + linkInfix + b.link.writer.String()
	if !b.link.after.IsZero() {
		name += fmt.Sprintf("-after-%s-%d", b.link.after, b.link.upTo)
	}
	return name + tagSuffix
}

// parseLink returns the backup that a link belongs to, and false for other files.
func parseLink(name string) (Backup, bool) {
	file, rest, isLink := strings.Cut(strings.TrimSuffix(name, tagSuffix), linkInfix)
	if !isLink {
		return Backup{}, false
	}
	b, ok := parseName(file)
	writer, rest, _ := strings.Cut(rest, "-after-")
	after, upTo, _ := strings.Cut(rest, "-")
	b.link.writer, _ = lineage.ParseID(writer) // an invalid part fails the comparison with name below
	b.link.after, _ = lineage.ParseID(after)
	b.link.upTo, _ = strconv.ParseInt(upTo, 10, 64)
	return b, ok && !b.link.writer.IsZero() && b.linkName() == name
}

// reach describes which changes a writer's data contains: for each contributing writer, the last revision included.
type reach map[lineage.ID]int64

// shared returns the last revision that two writers are known to have in common.
func (r reach) shared(other reach) (revision int64) {
	for writer, upTo := range r {
		revision = max(revision, min(upTo, other[writer]))
	}
	return revision
}

// writers is the graph of the links in one lineage.
type writers struct {
	history lineage.ID
	changes []Backup              // files of changes that have a link, oldest first
	last    map[lineage.ID]Backup // the changes with the highest revision of each writer
	after   map[lineage.ID]reach  // what each writer continues directly
	reaches map[lineage.ID]reach  // caches reachOf
}

func (c Content) writers(history lineage.ID) *writers {
	w := &writers{
		history: history,
		last:    map[lineage.ID]Backup{}, after: map[lineage.ID]reach{}, reaches: map[lineage.ID]reach{},
	}
	for _, b := range slices.Concat(c.Backups, c.Changes) {
		if b.History != history || b.link.writer.IsZero() {
			continue
		}
		w.add(b.link)
		if !b.IsChanges() {
			continue
		}
		w.changes = append(w.changes, b)
		if b.Revision >= w.last[b.link.writer].Revision {
			w.last[b.link.writer] = b
		}
	}
	return w
}

func (w *writers) add(l link) {
	if l.after.IsZero() {
		return
	}
	if w.after[l.writer] == nil {
		w.after[l.writer] = reach{}
	}
	w.after[l.writer][l.after] = max(w.after[l.writer][l.after], l.upTo)
	clear(w.reaches)
}

// end returns the last revision that a writer has saved as changes, or has continued.
func (w *writers) end(writer lineage.ID) int64 {
	end := w.last[writer].Revision
	for _, upTo := range w.after[writer] {
		end = max(end, upTo)
	}
	return end
}

// reachOf returns the changes that a writer's data contains, following links transitively. The result must not be
// modified.
func (w *writers) reachOf(writer lineage.ID) reach {
	if r, ok := w.reaches[writer]; ok {
		return r
	}
	r := reach{writer: w.end(writer)}
	for todo := []lineage.ID{writer}; len(todo) > 0; todo = todo[1:] {
		for earlier, upTo := range w.after[todo[0]] {
			if upTo = min(upTo, r[todo[0]]); upTo > r[earlier] {
				r[earlier], todo = upTo, append(todo, earlier)
			}
		}
	}
	w.reaches[writer] = r
	return r
}

// contains reports whether the data of writer includes the file b. A backup's revision is capped at the last changes
// saved by the backup's writer, because only files of changes can be compared and linked to.
func (w *writers) contains(writer lineage.ID, b Backup) bool {
	if b.History != w.history || b.link.writer.IsZero() {
		return true
	}
	r, revision := w.reachOf(writer), min(b.Revision, w.end(b.link.writer))
	return r[b.link.writer] >= revision || r.shared(w.reachOf(b.link.writer)) >= revision
}

// lastChanges returns the last changes of each writer, those with the highest revision first.
func (w *writers) lastChanges() []Backup {
	return slices.SortedFunc(maps.Values(w.last), func(a, b Backup) int {
		return cmp.Or(cmp.Compare(b.Revision, a.Revision), byAge(b, a), cmp.Compare(a.Hash, b.Hash))
	})
}

// ends returns the writers whose changes no other one contains. There are several if the lineage has forked.
func (w *writers) ends() (ends []lineage.ID) {
	for _, x := range w.lastChanges() {
		if !slices.ContainsFunc(ends, func(end lineage.ID) bool { return w.contains(end, x) }) {
			ends = append(ends, x.link.writer)
		}
	}
	return ends
}

// of returns the files that the data of a writer include.
func (w *writers) of(writer lineage.ID, c Content) Content {
	return c.without(func(b Backup) bool { return !w.contains(writer, b) })
}

// branchName returns the ID that names the branch ending in the writer end: the first writer with changes that only
// this branch contains. Unlike end, it stays the same when a member restarts.
func (w *writers) branchName(end lineage.ID, ends []lineage.ID) lineage.ID {
	for _, x := range w.changes {
		inOther := slices.ContainsFunc(ends, func(other lineage.ID) bool { return other != end && w.contains(other, x) })
		if !inOther && w.contains(end, x) {
			return x.link.writer
		}
	}
	return end
}

// rival returns the newest changes that the data of a writer do not include.
func (w *writers) rival(writer lineage.ID) (newest Backup, found bool) {
	for _, x := range w.last {
		if !w.contains(writer, x) && (!found || byAge(x, newest) > 0) {
			newest, found = x, true
		}
	}
	return newest, found
}

// linkFor returns the link for the next files of a cluster. adopted reports that the cluster's writer has saved changes
// before, and that l covers a file that its earlier links did not. This happens if a former leader's upload completes
// after its successor has listed the archive.
func (w *writers) linkFor(cluster Cluster) (l link, adopted bool) {
	l.writer = cluster.Writer
	for earlier, upTo := range w.after[l.writer] {
		if upTo > l.upTo {
			l.after, l.upTo = earlier, upTo
		}
	}
	_, established := w.last[l.writer]
	candidates := w.lastChanges()
	if !established {
		candidates = slices.Clone(w.changes)
		slices.Reverse(candidates)
	}

	var compacted Backup // the newest file of changes that compaction prevents comparing with the cluster's data
	for _, x := range candidates {
		if established && w.contains(l.writer, x) {
			continue
		}
		same, known := cluster.compare(x)
		if same {
			return link{l.writer, x.link.writer, x.Revision}, established
		}
		if !known && !established && !compacted.IsChanges() {
			compacted = x
		}
	}
	if compacted.IsChanges() && l.after.IsZero() {
		l.after, l.upTo = compacted.link.writer, compacted.Revision
	}
	return l, false
}

// ahead returns the last file of a branch that contains all of the cluster's changes and later ones too, if any.
func (w *writers) ahead(cluster Cluster) (Backup, bool) {
	for _, end := range w.ends() {
		x := w.last[end]
		if x.Revision > cluster.Revision && w.reachOf(cluster.Writer).shared(w.reachOf(end)) >= cluster.Revision {
			return x, true
		}
	}
	return Backup{}, false
}
