package recovery

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// choice is the best of the directories that recover or import was given.
type choice struct {
	restore.Remains
	complete bool // it has every acknowledged change
}

// choose chooses a directory, and prints whether it is complete. command is "recover" or "import", and dataDir the
// value of its flag.
func choose(w io.Writer, all []restore.Remains, command, dataDir string) (choice, error) {
	best, err := restore.Best(all)
	if conflict, ok := errors.AsType[*restore.ConflictError](err); ok {
		var choices strings.Builder
		for _, group := range conflict.Groups {
			fmt.Fprintf(&choices, "\n  %s", commandFor(command, group, dataDir))
			if newest, _ := restore.Best(group); newest.Revision > 0 {
				fmt.Fprintf(&choices, "    # revision %d", newest.Revision)
			}
		}
		return choice{}, fmt.Errorf("%w:%s", err, &choices)
	}
	if err != nil {
		return choice{}, err
	}

	c := choice{best, restore.Complete(best, all)}
	fmt.Fprintf(w, "\n%s is the best. ", best.Dir)
	switch {
	case c.complete:
		fmt.Fprintln(w, "Every change that was acknowledged is in it.")
		return c, nil
	case len(best.Missing) > 0:
		fmt.Fprintln(w, "It lacks what is listed above. A backup or another member may have more.")
	default:
		fmt.Fprintf(w, "Changes after entry %d may be missing: those that only\nother members have stored. "+
			"If there is a data directory of another member, name it, too.\n", best.Index)
	}
	for _, r := range all {
		if why := r.Unproven(best, all); r.Err == nil && why != "" {
			fmt.Fprintf(w, "%s does not count toward a quorum: %s.\n", r.Dir, why)
		}
	}
	return c, nil
}

// commandFor returns the command line for some directories. dataDir may be "".
func commandFor(command string, dirs []restore.Remains, dataDir string) string {
	words := []string{"kvorum", command}
	for _, r := range dirs {
		words = append(words, shell.Quote(r.Dir))
	}
	if dataDir != "" {
		words = append(words, "--data-dir", shell.Quote(dataDir))
	}
	return strings.Join(words, " ")
}

// checkUsable returns an error if a directory cannot be read. done is "recovered" or "imported".
func checkUsable(all []restore.Remains, done string) error {
	for _, r := range all {
		if r.Err != nil && !errors.Is(r.Err, restore.ErrWitness) {
			return fmt.Errorf("nothing was %s, because %s may hold newer entries: repair it or leave it out", done, r.Dir)
		}
	}
	return nil
}

// printRemains prints a row for each directory.
func printRemains(w io.Writer, all []restore.Remains) {
	var rows [][]string
	for _, r := range all {
		if r.Err != nil {
			continue
		}
		revision := "-" // the revision of etcd's data is known only after the import
		if r.Revision > 0 {
			revision = fmt.Sprint(r.Revision)
		}
		rows = append(rows, []string{
			r.Dir, r.Name, fmt.Sprintf("%x", r.Cluster), fmt.Sprint(r.Term), fmt.Sprint(r.Index), fmt.Sprint(r.Commit),
			revision, r.Written.Local().Format(time.DateTime),
		})
	}
	p := printer.New(w)
	defer p.Flush()
	if len(rows) > 0 {
		p.Columns([]string{"directory", "member", "cluster", "term", "last entry", "committed", "revision", "last write"}, rows)
	}
	for _, r := range all {
		if r.Err != nil {
			p.Linef("%s cannot be used: %v", r.Dir, r.Err)
		}
	}
}

// describeRemains returns the rows of printRemains for -w json.
func describeRemains(all []restore.Remains) (rows []cli.Object) {
	for _, r := range all {
		if r.Err != nil {
			rows = append(rows, cli.Object{"directory": r.Dir, "error": r.Err.Error()})
			continue
		}
		rows = append(rows, cli.Object{
			"directory": r.Dir, "member": r.Name, "cluster": printer.HexID(r.Cluster), "term": r.Term, "last_entry": r.Index,
			"committed": r.Commit, "revision": r.Revision, "last_write": r.Written, "missing": cli.List(r.Missing),
		})
	}
	return rows
}
