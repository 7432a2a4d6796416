package backups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

// replacementsMax limits how often a verification continues with a new listing.
const replacementsMax = 10

// A verification reads the files of an archive, each at most once. A running server replaces its newest file of
// changes and deletes expired backups, so a file that fails counts only if a new listing still contains it.
type verification struct {
	cmd      *cobra.Command
	from     *archive.Archive
	history  string // empty: each branch
	allFiles bool   // otherwise the newest backup and the changes since

	results map[fileID]error
	summary *verified
}

// verified is the result of "backup verify".
type verified struct {
	Files      []verifiedFile `json:"files,omitempty"` // the backups, and the files of changes that have failed
	Changes    int            `json:"changes"`         // undamaged files of changes
	Damaged    int            `json:"damaged"`
	Unreadable int            `json:"unreadable"`
	Recorded   int            `json:"recorded,omitempty"` // damaged files that the cluster remembers
	Restore    cli.Object     `json:"restore,omitempty"`

	damagedFiles []archive.Backup
}

type verifiedFile struct {
	archive.Backup
	Error string `json:"error,omitempty"`
}

// A fileID identifies a file across listings, which may attribute it to different lineages.
type fileID struct{ millis, after, revision, size int64 }

func idOf(b archive.Backup) fileID { return fileID{b.Time.UnixMilli(), b.After, b.Revision, b.Size} }

// A selection is the part of a listing that must be verified.
type selection struct {
	branches []archive.Branch
	files    []archive.Backup
	newest   []archive.Backup // the newest backup of each branch
	listed   map[fileID]bool  // all files, including those that are not selected
}

// verifyArchive verifies the newest backup and the changes since, of one lineage or of each branch. With o.CheckOnce it
// verifies all files.
func verifyArchive(cmd *cobra.Command, o archive.Options, history string, summary *verified) error {
	from, err := archive.Open(o)
	if err != nil {
		return err
	}
	v := verification{cmd: cmd, from: from, history: history, allFiles: o.CheckOnce, results: map[fileID]error{}, summary: summary}
	selected, err := v.list()
	if err != nil {
		return err
	}
	cli.SetResult(cmd, summary)
	for pending, replacements := selected.files, 0; len(pending) > 0; {
		b := pending[0]
		pending = pending[1:]
		if _, done := v.results[idOf(b)]; done {
			continue
		}
		result, failure := v.read(b, slices.Contains(selected.newest, b))
		if cmd.Context().Err() != nil {
			return exit.ByInterrupt()
		}
		if failure != nil && replacements < replacementsMax {
			if now, err := v.list(); err == nil && !now.listed[idOf(b)] {
				selected, pending = now, now.files
				replacements++
				continue
			}
		}
		v.record(b, result, failure)
	}
	if err := v.summarize(selected.files); err != nil {
		return err
	}
	return checkForks(selected.branches)
}

func (v *verification) list() (selection, error) {
	all, err := v.from.List(v.cmd.Context())
	if err != nil {
		return selection{}, err
	}
	s := selection{branches: all.Branches(), listed: map[fileID]bool{}}
	for _, b := range slices.Concat(all.Backups, all.Changes) {
		s.listed[idOf(b)] = true
	}
	if v.history != "" {
		if all, err = all.Select(v.history); err != nil {
			return s, err
		}
		s.branches = []archive.Branch{{Content: all}}
	}
	if len(all.Backups) == 0 {
		return s, &exit.Failure{Code: exit.NotFound, Err: errors.New("there is no backup")}
	}
	for _, branch := range s.branches {
		b, _ := branch.Newest(time.Time{})
		s.newest = append(s.newest, b)
		s.files = append(append(s.files, b), branch.Continue(b)...)
	}
	if v.allFiles {
		s.files = slices.Concat(all.Backups, all.Changes)
	}
	return s, nil
}

// read verifies one file. Without an error, the result says how far it was verified.
func (v *verification) read(b archive.Backup, isNewest bool) (result string, err error) {
	ctx := v.cmd.Context()
	if b.Pieces && !isNewest { // it shares most pieces, which need not be read again
		return "matches its checksums", v.from.Check(ctx, b)
	}
	whole, err := v.from.Verify(ctx, b)
	if !whole {
		return "matches its checksum; to read its content, its private key is needed (--identity)", err
	}
	return "complete and undamaged", err
}

// record stores the result for a file, and prints it unless the file is an undamaged file of changes.
func (v *verification) record(b archive.Backup, result string, failure error) {
	v.results[idOf(b)] = failure
	file := verifiedFile{Backup: b}
	if failure != nil {
		result, file.Error = "Error: "+failure.Error(), failure.Error()
	} else if b.IsChanges() {
		return
	}
	v.summary.Files = append(v.summary.Files, file)
	fmt.Fprintf(v.cmd.OutOrStdout(), "%s  revision %d: %s\n", b.Time.Local().Format(time.DateTime), b.Revision, result)
}

// summarize returns an error if any of the files is damaged or could not be read.
func (v *verification) summarize(all []archive.Backup) error {
	damaged, unread, changes := 0, 0, 0
	for _, b := range all {
		switch err := v.results[idOf(b)]; {
		case archive.IsDamage(err):
			damaged++
			v.summary.damagedFiles = append(v.summary.damagedFiles, b)
		case err != nil:
			unread++
		case b.IsChanges():
			changes++
		}
	}
	v.summary.Changes, v.summary.Damaged, v.summary.Unreadable = changes, damaged, unread
	if changes > 0 {
		fmt.Fprintf(v.cmd.OutOrStdout(), "%d files with changes between backups are undamaged\n", changes)
	}
	switch {
	case damaged > 0 && unread > 0:
		return fmt.Errorf("%d of %d files are damaged, and %d could not be read", damaged, len(all), unread)
	case damaged > 0:
		return fmt.Errorf("%d of %d files are damaged", damaged, len(all))
	case unread > 0:
		return fmt.Errorf("%d of %d files could not be read, so they were not verified", unread, len(all))
	}
	return nil
}

// checkForks returns an error if several writers have saved different changes in one lineage.
func checkForks(branches []archive.Branch) error {
	var forks []string
	for _, b := range branches {
		if b.ForkOf != "" {
			forks = append(forks, "  --history "+b.String()+"\n")
		}
	}
	if len(forks) < 2 {
		return nil
	}
	return fmt.Errorf("the backups have forked, because a clone or a reverted copy of the cluster has written "+
		"here:\n%sChoose one with --history", strings.Join(forks, ""))
}
