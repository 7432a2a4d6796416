package recovery

import (
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// remedy matches the part of a server's error that says what to do instead of running recover.
var remedy = regexp.MustCompile(
	`(; nothing was changed|[:;] (remove|restore|this member has lost|the log ends before what)).*`)

// printDamage prints what is wrong with the directories that can be used nevertheless.
func printDamage(w io.Writer, all []restore.Remains) {
	for _, r := range all {
		if r.Err != nil || len(r.Damage) == 0 {
			continue
		}
		if log := filepath.Join(r.Dir, datadir.Log); isAbsent(log) {
			fmt.Fprintf(w, "\n%s has no write-ahead log. If its server had a --wal-dir, link that by its absolute path, "+
				"and run this command again:\n\n  ln -s WAL-DIRECTORY %s\n\nOtherwise it is damaged:\n", r.Dir, shell.Quote(log))
		} else {
			fmt.Fprintf(w, "\n%s is damaged:\n", r.Dir)
		}
		for _, err := range r.Damage {
			fmt.Fprintf(w, "  - %s\n", remedy.ReplaceAllString(strings.ReplaceAll(err.Error(), "\n", "; "), ""))
		}
		if len(r.Missing) == 0 {
			fmt.Fprintln(w, "All of its data can be read nevertheless.")
			continue
		}
		fmt.Fprintln(w, "The rest can be read. Missing from it:")
		for _, missing := range r.Missing {
			fmt.Fprintf(w, "  - %s\n", missing)
		}
	}
}
