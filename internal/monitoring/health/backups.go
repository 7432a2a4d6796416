package health

import (
	"fmt"
	"strings"
	"time"
)

// SeenBackups is what one member finds in the backup directory. The times identify full backups, and are zero for none.
type SeenBackups struct {
	Known  bool      `json:"known"`
	Newest time.Time `json:"newest,omitzero"`

	// Settled is the newest backup that has been there for so long that every member with the same directory has seen it.
	Settled time.Time `json:"settled,omitzero"`
}

// seenBackups is zero for a member without a vote: it cannot lead, so it makes no backups.
func (m *Member) seenBackups() SeenBackups {
	if !m.Voter || m.facts == nil || m.facts.Backup == nil {
		return SeenBackups{}
	}
	return m.facts.Backup.Seen
}

// aboutUnsharedBackups reports the members that do not see a backup that another one sees.
func aboutUnsharedBackups(c *Cluster) []Todo {
	var settled time.Time
	var holder string
	for _, m := range c.Members {
		if seen := m.seenBackups(); seen.Settled.After(settled) {
			settled, holder = seen.Settled, m.label()
		}
	}
	var lacking []string
	for _, m := range c.Members {
		if seen := m.seenBackups(); seen.Known && seen.Newest.Before(settled) {
			lacking = append(lacking, m.label())
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	return []Todo{{
		ID: "backups-not-shared", Level: Soon, Title: "The members do not share their backup directory",
		Text: fmt.Sprintf("A backup on %s is missing on %s, so a restore there would lose recent changes. Mount the same "+
			"share at --backup-to on all members, or use a bucket.", holder, strings.Join(lacking, ", ")),
		Page: "backups", PageTitle: "Show the backups",
	}}
}

// damagedBackups returns the finding about the files with some IDs, which are sorted by time.
func damagedBackups(ids []string) Todo {
	title, files := "A backup is damaged", ids[len(ids)-1]
	if len(ids) > 1 {
		title, files = fmt.Sprintf("%d backups are damaged", len(ids)), fmt.Sprintf("%s and %d older files", files, len(ids)-1)
	}
	return Todo{
		ID: "backup-damaged", Level: Warn, Title: title,
		Text: "A restore cannot use " + files + ". The leader makes a new backup that shares no damaged content. Check the " +
			"storage of the destination. This finding ends when the damaged files expire or are deleted, or with the first " +
			"backup after their repair.",
		Commands: []string{"kvorum backup verify --all"}, Page: "backups", PageTitle: "Show the backups",
	}
}
