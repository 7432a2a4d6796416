package archive

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Each backup and file of changes belongs to a history (see package lineage). An empty file beside it, its tag, names
// that history and the one that it was restored from:
//
//	20261222T151626.123Z-r4711.db.zst.ID.history
//	20261222T151626.123Z-r4711.db.zst.ID-PARENT.history
//
// The other names stay as they are, so versions without history IDs can use the same archive. Their files have no
// tags. They form the history with the zero ID, which is the oldest ancestor of all others.
//
// H1: a tag and a link are stored before their file, and deleted after it.
// H2: a cluster writes and deletes only with a Claim, which a foreign cluster does not get.
// H3: changes are never applied to a backup of another known history.

const tagSuffix = ".history"

func (b Backup) tagName() string {
	if b.parent.IsZero() {
		return b.name() + "." + b.History.String() + tagSuffix
	}
	return b.name() + "." + b.History.String() + "-" + b.parent.String() + tagSuffix
}

// labels returns the names of the tag and the link of a file, as far as it has them.
func (b Backup) labels() (names []string) {
	if !b.History.IsZero() && !b.inferred {
		names = append(names, b.tagName())
	}
	if !b.link.writer.IsZero() {
		names = append(names, b.linkName())
	}
	return names
}

// parseTag returns the backup that a tag belongs to, and false for other files.
func parseTag(name string) (Backup, bool) {
	rest, isTag := strings.CutSuffix(name, tagSuffix)
	dot := strings.LastIndexByte(rest, '.')
	if !isTag || dot < 0 {
		return Backup{}, false
	}
	b, ok := parseName(rest[:dot])
	id, parent, _ := strings.Cut(rest[dot+1:], "-")
	b.History, _ = lineage.ParseID(id) // an invalid ID fails the comparison with name below
	b.parent, _ = lineage.ParseID(parent)
	return b, ok && !b.History.IsZero() && b.tagName() == name
}

// inferHistories assigns each untagged file to the history of the preceding tagged file, assuming that its writer did
// not know the history ID. The exception is a backup or a start of a chain (Backup.Begins) with a lower revision than
// the tagged file. It comes from another cluster, such as one that was rolled back to an earlier version or started on
// an empty disk, and so do the untagged files that continue it, whatever their revisions. all must be sorted oldest
// first.
func inferHistories(all []Backup) {
	var tagged Backup
	foreignChanges := false // the current chain of untagged changes was begun by another cluster
	foreignBackups := false // another cluster has written a file since the last tagged file
	for i := range all {
		b := &all[i]
		if !b.History.IsZero() {
			tagged, foreignBackups = *b, false
			continue
		}
		lower := b.Revision < tagged.Revision
		if b.Begins {
			foreignChanges = lower
		}
		foreign := foreignChanges
		if !b.IsChanges() {
			foreign = foreignBackups || lower
		}
		if foreign {
			foreignBackups = true
		} else {
			b.History, b.parent, b.inferred = tagged.History, tagged.parent, !tagged.History.IsZero()
		}
	}
}

// continues reports whether the history IDs permit applying the changes x to the backup b. A backup without an ID
// accepts any changes, because an upgraded cluster continues the backup that it made before it had an ID. This is safe
// because a restored cluster first starts a new chain (Backup.Begins).
func (x Backup) continues(b Backup) bool { return b.History.IsZero() || x.History == b.History }

// span is the part of an archive that one history has written.
type span struct {
	parent      lineage.ID
	first, last Backup
}

type spans map[lineage.ID]span

func (c Content) spans() spans {
	all := spans{}
	for _, b := range slices.SortedFunc(slices.Values(slices.Concat(c.Backups, c.Changes)), byAge) {
		s, ok := all[b.History]
		if !ok {
			s.first = b
		}
		if s.last = b; !b.parent.IsZero() {
			s.parent = b.parent
		}
		all[b.History] = s
	}
	return all
}

// line returns a history and its ancestors, the zero ID last.
func (all spans) line(id lineage.ID) (line []lineage.ID) {
	for ; !id.IsZero() && !slices.Contains(line, id); id = all[id].parent {
		line = append(line, id)
	}
	return append(line, lineage.ID{})
}

// superseded reports whether a history had stopped writing when one of its descendants began.
func (all spans) superseded(id lineage.ID) bool {
	for other, s := range all {
		if other != id && slices.Contains(all.line(other), id) && byAge(all[id].last, s.first) < 0 {
			return true
		}
	}
	return false
}

// within returns the files of the history line[0] and of its ancestors line[1:]. It omits the backups that an ancestor
// made after its descendant's first file.
func (c Content) within(all spans, line []lineage.ID) Content {
	ends := map[lineage.ID]Backup{} // by history: the first file of its descendants in line; zero if there is none
	var end Backup
	for _, id := range line {
		ends[id] = end
		if s, ok := all[id]; ok && (end.Time.IsZero() || byAge(s.first, end) < 0) {
			end = s.first
		}
	}
	return c.without(func(b Backup) bool {
		end, ok := ends[b.History]
		if ok && b.IsChanges() && !b.History.IsZero() {
			return false // keep all changes: a file saved after the descendant began may have replaced an earlier one
		}
		return !ok || (!end.Time.IsZero() && byAge(b, end) > 0)
	})
}

// Branch is a history that no other one has replaced, with the files of its ancestors that precede it. If several
// writers have saved different changes in a history, each side of that fork is a branch.
type Branch struct {
	Name    string `json:"history"`          // the history ID, or "none" for files without an ID
	ForkOf  string `json:"forkOf,omitempty"` // for one side of a fork, the history ID; Name is then a writer ID
	Parent  string `json:"restoredFrom,omitempty"`
	State   Backup `json:"latest"` // the file with the newest restorable state
	Content `json:"-"`
}

func (b Branch) String() string {
	at := b.State.Time.Local().Format(time.DateTime)
	text := fmt.Sprintf("%-32s  up to %s, revision %d", b.Name, at, b.State.Revision)
	if b.ForkOf != "" {
		text += ", a fork of " + b.ForkOf[:8]
	}
	if b.Parent != "" {
		text += ", restored from " + b.Parent[:8]
	}
	return text
}

func historyName(id lineage.ID) string {
	if id.IsZero() {
		return "none"
	}
	return id.String()
}

// branches returns the histories that pass a filter and have a backup, the one with the newest state last.
func (c Content) branches(keep func(spans, lineage.ID) bool) (found []Branch) {
	all := c.spans()
	for id := range all {
		if !keep(all, id) {
			continue
		}
		whole := Branch{Name: historyName(id), Parent: all[id].parent.String(), Content: c.within(all, all.line(id))}
		for _, b := range whole.split(c.writers(id)) {
			if b.State = b.Latest(); len(b.Backups) > 0 {
				found = append(found, b)
			}
		}
	}
	slices.SortFunc(found, func(a, b Branch) int {
		if order := byAge(a.State, b.State); order != 0 {
			return order
		}
		return strings.Compare(a.Name, b.Name)
	})
	return found
}

// split returns each side of a fork in a history, or else the whole history.
func (b Branch) split(w *writers) (sides []Branch) {
	ends := w.ends()
	if len(ends) < 2 || w.history.IsZero() {
		return []Branch{b}
	}
	for _, end := range ends {
		name := w.branchName(end, ends).String()
		sides = append(sides, Branch{Name: name, ForkOf: b.Name, Parent: b.Parent, Content: w.of(end, b.Content)})
	}
	return sides
}

// Branches returns the histories that may be the current one, the one with the newest state last. There are several if
// a cluster has kept running after it was restored, or was restored twice, cloned or reverted to a copy.
func (c Content) Branches() []Branch {
	return c.branches(func(all spans, id lineage.ID) bool { return !all.superseded(id) })
}

func (c Content) allBranches() []Branch {
	return c.branches(func(spans, lineage.ID) bool { return true })
}

// Select returns the files of the history whose name begins with prefix, and those of its ancestors that precede it. If
// prefix is "", there must be at most one branch.
func (c Content) Select(prefix string) (Content, error) {
	found := c.Branches()
	problem := fmt.Sprintf("the backups belong to %d histories", len(found))
	if prefix != "" {
		matches := func(name string) bool { return strings.HasPrefix(name, strings.ToLower(prefix)) }
		found = slices.DeleteFunc(c.allBranches(), func(b Branch) bool { return !matches(b.Name) && !matches(b.ForkOf) })
		problem = fmt.Sprintf("%.40q matches %d histories", prefix, len(found))
	}
	switch {
	case len(found) == 1:
		return found[0].Content, nil
	case len(c.Backups) == 0:
		return c, nil
	case len(found) == 0:
		found = c.allBranches()
	}
	var choices strings.Builder
	for _, b := range found {
		fmt.Fprintf(&choices, "  --history %s\n", b)
	}
	return Content{}, fmt.Errorf("%s:\n%sChoose one with --history", problem, &choices)
}
