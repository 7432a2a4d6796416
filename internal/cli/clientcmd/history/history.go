// Package history implements the commands history and events, and the flags that select a revision by its time.
package history

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

type (
	// KeyVersion is a version of a key.
	KeyVersion = apiclient.Version
	// ChangedKey is a version of a key, with its name.
	ChangedKey = apiclient.Change
)

// Shown returns a value for display, or a placeholder if it is binary.
func Shown(v *KeyVersion) string {
	switch {
	case v == nil:
		return ""
	case v.Value == nil && v.Size > 0:
		return fmt.Sprintf("(binary, %d bytes)\n", v.Size)
	}
	return strings.TrimSuffix(string(v.Bytes()), "\n") + "\n"
}

// RevisionFlag is a revision or a time on the command line.
type RevisionFlag struct{ Text string }

// Register adds the flag to a flag set.
func (f *RevisionFlag) Register(fs *pflag.FlagSet, name, usage string) {
	fs.StringVar(&f.Text, name, "", usage+": "+timeparse.PointHelp)
}

// Resolve returns the revision, or 0 if the flag is not set.
func (f *RevisionFlag) Resolve(get apiclient.Getter) (int64, error) {
	if f.Text == "" {
		return 0, nil
	}
	at, err := timeparse.ParsePoint(f.Text, time.Now())
	if err != nil {
		return 0, exit.BadArgsf("%w", err)
	}
	if at.Revision > 0 {
		return at.Revision, nil
	}
	return get.RevisionAt(at.Time.UTC().Format(time.RFC3339Nano))
}

// Command returns the command history.
func Command(a *cli.App) *cobra.Command {
	limit := 20
	prefix := false
	cmd := &cobra.Command{
		Use:   "history <key>",
		Short: "List the changes of a key, with their times and users",
		Long: `List the changes of a key, newest first, back to the last compaction. It works
for deleted keys too. Times are accurate to a second. Users are shown if authentication was
enabled. With --prefix, list the last change of each key that begins with <key>; all changes of these
keys are listed by "events <prefix>".`,
		Example: `
{{program}} history /config/limits.json
{{program}} history /config/limits.json --limit 3 -w json
{{program}} history --prefix /config/     # who deleted or changed something there?`,
		Args:              cli.OneArg("key"),
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys := rights.Key(args[0])
			if prefix {
				keys = rights.Prefix(args[0])
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				get := s.Getter(ctx)
				if prefix {
					all, more, err := lastChanges(ctx, a, s.Client, get, args[0], limit)
					if err != nil {
						return err
					}
					if slices.ContainsFunc(all, func(c ChangedKey) bool { return c.Type != "created" }) {
						defer cmd.PrintErrln("Only the last change of each key is listed.", eventsHint(cmd, args[0]))
					}
					return printChanges(a, cmd, get, all, more)
				}
				found, err := get.History(args[0], limit)
				if err != nil {
					return err
				}
				if len(found.Versions) == 0 {
					f := &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("no such key in the history: %q", args[0])}
					if strings.HasSuffix(args[0], "/") {
						f.Hint = fmt.Sprintf("For the last change of each key with this prefix, run '%s history --prefix %s'.\n%s",
							cli.Program, shell.Quote(args[0]), eventsHint(cmd, args[0]))
					}
					return f
				}
				var rows [][]string
				for i, written := range times(get, found.Versions) {
					v := found.Versions[i]
					rows = append(rows, []string{fmt.Sprint(v.Revision), written, v.User, v.Type, printer.Shorten(Shown(&v), 60)})
				}
				return printHistory(a, cmd, found.Raw, []string{"revision", "time", "user", "change", "value"}, rows, found.More)
			}, cli.Needs(rights.Read(keys)), cli.NoDeadline, cli.OnlyShows)
		},
	}
	cmd.Flags().IntVar(&limit, "limit", limit, "maximum number of changes, up to 1000")
	cmd.Flags().BoolVar(&prefix, "prefix", false, "list the last change of each key that begins with <key>")
	return cmd
}

func eventsHint(cmd *cobra.Command, prefix string) string {
	return "For all changes, run: " + cmd.Root().Name() + " events " + shell.Quote(prefix)
}

// lastChanges returns the last change of each key with a prefix, newest first.
func lastChanges(ctx context.Context, a *cli.App, c *clientv3.Client, get apiclient.Getter, prefix string, limit int) (all []ChangedKey, more bool, err error) {
	if all, more, err = get.Deleted(prefix, limit); err != nil {
		return nil, false, err
	}
	reading, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	begin, options := prefix, []clientv3.OpOption{clientv3.WithPrefix()}
	if prefix == "" {
		begin, options = "\x00", []clientv3.OpOption{clientv3.WithFromKey()}
	}
	options = append(options, clientv3.WithKeysOnly(), clientv3.WithLimit(int64(limit)), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend))
	present, err := c.Get(reading, begin, options...)
	if err != nil {
		return nil, false, err
	}
	for _, kv := range present.Kvs {
		versions, _, err := lastVersions(get, string(kv.Key), 1)
		if err != nil {
			return nil, false, err
		}
		all = append(all, versions...)
	}
	if len(all) == 0 {
		return nil, false, &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("no key in the history begins with %q", prefix)}
	}
	more = more || present.More || len(all) > limit
	return newest(all, limit), more, nil
}

// lastVersions returns the last changes of a key, and whether there are more: a response has a limit, too.
func lastVersions(get apiclient.Getter, key string, limit int) (all []ChangedKey, more bool, err error) {
	found, err := get.History(key, limit)
	for _, v := range found.Versions {
		all = append(all, ChangedKey{Version: v, Named: apiclient.Named{Key: &key}})
	}
	return all, found.More, err
}

// newest returns the last changes, newest first.
func newest(all []ChangedKey, limit int) []ChangedKey {
	slices.SortStableFunc(all, func(a, b ChangedKey) int { return cmp.Compare(b.Revision, a.Revision) })
	return all[:min(limit, len(all))]
}

func printChanges(a *cli.App, cmd *cobra.Command, get apiclient.Getter, all []ChangedKey, more bool) error {
	raw, err := json.Marshal(map[string]any{"changes": all, "more": more})
	if err != nil {
		return err
	}
	var versions []KeyVersion
	for _, one := range all {
		versions = append(versions, one.Version)
	}
	var rows [][]string
	for i, written := range times(get, versions) {
		rows = append(rows, []string{fmt.Sprint(all[i].Revision), written, all[i].User, all[i].Type, printer.Shorten(all[i].Name(), 100)})
	}
	return printHistory(a, cmd, raw, []string{"revision", "time", "user", "change", "key"}, rows, more)
}

func printHistory(a *cli.App, cmd *cobra.Command, raw json.RawMessage, header []string, rows [][]string, more bool) error {
	return a.Print(cmd, printer.Output{
		JSON:  raw,
		Table: func() ([]string, [][]string) { return header, rows },
		Simple: func(p *printer.Printer) {
			for _, row := range append([][]string{header}, rows...) {
				p.Row("%12s  %-19s  %-12s  %-8s  %s", row...)
			}
			if more {
				p.Linef("There are older changes: use a higher --limit.")
			}
		},
	})
}

// times formats the write time of each version. Servers record the time of a revision only after a second, so the
// newest versions are shown as "now".
func times(get apiclient.Getter, versions []KeyVersion) (all []string) {
	settled := int64(-1) // revision after which times are not known yet
	for _, v := range versions {
		text := printer.ShowTime(v.Time)
		if v.Time.IsZero() {
			if settled < 0 {
				settled, _ = get.RevisionAt("3s") // 0 if the store is younger
			}
			if v.Revision > settled {
				text = "now"
			}
		}
		all = append(all, text)
	}
	return all
}
