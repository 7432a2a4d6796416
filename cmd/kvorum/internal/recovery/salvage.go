package recovery

import (
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/kvorum/kvorum/server/restore"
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
		fmt.Fprintf(w, "\n%s is damaged:\n", r.Dir)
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
