package folders

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/history"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// diff writes how the value of a key changes, in the format of diff -u.
func diff(p *printer.Printer, key string, from, to *apiclient.Version) {
	key = folder.PrintableLine(key)
	label := func(v *apiclient.Version) string {
		if v == nil {
			return key + " (does not exist)"
		}
		made := fmt.Sprintf("%s revision %d", key, v.Revision)
		if !v.Time.IsZero() {
			made += ", " + printer.ShowTime(v.Time)
		}
		if v.User != "" {
			made += ", " + v.User
		}
		return made
	}
	p.WriteString(folder.Printable(udiff.Unified(label(from), label(to), history.Shown(from), history.Shown(to))))
}

// differsFromEmpty reports whether the history reaches back to the empty store.
func differsFromEmpty(get apiclient.Getter) bool {
	for _, err := range get.Diff("", 1, 1) {
		return err == nil
	}
	return true
}

// DiffCommand returns the command diff.
func DiffCommand(a *cli.App) *cobra.Command {
	var from, to history.RevisionFlag
	var keysOnly, exitCode bool
	cmd := &cobra.Command{
		Use:   "diff [prefix | folder folder]",
		Short: "Compare the keys with a prefix at two revisions or times, or two folders",
		Long: `Print which keys with a prefix differ between two revisions or times, and how, in the
format of diff -u. With -w json, each key is one line.

With two folders, compare their keys by name. --from then applies to the first, and --to to the second.`,
		Example: `
{{program}} diff /config/ --from "10 minutes ago"
{{program}} diff /config/ --from 1200 --to 1250
{{program}} diff /staging/ /prod/
{{program}} diff --from 2026-12-22 --keys-only`,
		Args:              cli.AtMost(2),
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 2 && !(strings.HasSuffix(args[0], "/") && strings.HasSuffix(args[1], "/")) {
				return exit.BadArgsf("diff takes one prefix, or two folders whose names end with a slash")
			}
			if from.Text == "" && len(args) < 2 {
				return exit.BadArgsf("--from is missing: %s", timeparse.PointHelp)
			}
			prefix := ""
			if len(args) > 0 {
				prefix = args[0]
			}
			needs := []rights.Need{rights.Read(rights.Prefix(prefix))}
			if len(args) == 2 {
				needs = append(needs, rights.Read(rights.Prefix(args[1])))
			}
			p := printer.New(cmd.OutOrStdout())
			defer p.Finish(&err)
			options := []cli.Option{cli.Needs(needs...), cli.NoDeadline}
			if !exitCode { // a script acts on the exit code, and would not see a warning
				options = append(options, cli.OnlyShows)
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				get := s.Getter(ctx)
				first, err := from.Resolve(get)
				if status.Code(err) == codes.OutOfRange && differsFromEmpty(get) {
					first, err = 1, nil // the time precedes the store's creation, so compare with the empty store
				}
				if err != nil {
					return err
				}
				last, err := to.Resolve(get)
				if err != nil {
					return err
				}
				var differ bool
				if len(args) == 2 {
					differ, err = compareFolders(ctx, a, cmd, s.Client, p, args, [2]int64{first, last}, keysOnly)
				} else {
					differ, err = compareRevisions(a, p, get.Diff(prefix, first, last), keysOnly)
				}
				if err == nil && differ && exitCode {
					return &exit.Failure{Code: exit.Differs}
				}
				return err
			}, options...)
		},
	}
	from.Register(cmd.Flags(), "from", "state to compare with")
	to.Register(cmd.Flags(), "to", "later state, default now")
	cmd.Flags().BoolVar(&keysOnly, "keys-only", false, "print only the keys")
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "exit with 8 if there is a difference")
	return cmd
}

func compareRevisions(
	a *cli.App, p *printer.Printer, all iter.Seq2[apiclient.Difference, error], keysOnly bool,
) (differ bool, err error) {
	for d, err := range all {
		switch {
		case err != nil:
			return differ, err
		case a.WriteOut == printer.FormatJSON:
			_ = json.NewEncoder(p).Encode(d) // Finish reports a failed write
		case keysOnly:
			p.Linef("%s", folder.PrintableLine(p.Bytes([]byte(d.Name()))))
		default:
			diff(p, d.Name(), d.From, d.To)
		}
		differ = true
	}
	return differ, nil
}
