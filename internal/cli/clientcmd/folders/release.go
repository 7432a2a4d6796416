package folders

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// ReleaseCommand returns the command release.
func ReleaseCommand(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:   "release",
		Short: "List, compare and roll back a folder's releases, and set its stages",
		Long: fmt.Sprintf(`"apply --message" records a folder as a numbered release. The newest %d releases of each folder
are retained, regardless of compactions.`, release.Retained),
		Example: `
{{program}} release list /config/
{{program}} release rollback /config/`,
		SuggestFor: []string{"rollout", "rollback"},
	}, releaseListCommand(a), releaseShowCommand(a), releaseDiffCommand(a), rollbackSubcommand(a), approveCommand(a), abortCommand(a),
		stagesCommand(a))
}

// releaseArgs are a folder and up to two numbers of releases, which are 0 if they are omitted.
type releaseArgs struct {
	prefix  string
	numbers [2]int64
}

func parseReleaseArgs(args []string) (r releaseArgs, err error) {
	r.prefix = FolderPrefix(args[0])
	if err := release.CheckFolder(r.prefix); err != nil {
		return r, exit.BadArgsf("the %w", err)
	}
	for i, text := range args[1:] {
		if r.numbers[i], err = strconv.ParseInt(text, 10, 64); err != nil || r.numbers[i] <= 0 {
			return r, exit.BadArgsf("%q is not a valid release number", text)
		}
	}
	return r, nil
}

// A releaseReader is a subcommand that reads releases.
type releaseReader struct {
	publisher.Folder
	numbers [2]int64
	list    publisher.List
	cmd     *cobra.Command
	session *cli.Session
}

func readReleases(a *cli.App, run func(context.Context, releaseReader) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		parsed, err := parseReleaseArgs(args)
		if err != nil {
			return err
		}
		return a.Connect(cmd, func(ctx context.Context, s *cli.Session) (err error) {
			r := releaseReader{Folder: releasesOf(s, parsed.prefix), numbers: parsed.numbers, cmd: cmd, session: s}
			if r.list, err = r.List(ctx); err != nil {
				return err
			}
			return run(ctx, r)
		}, cli.NoDeadline, cli.Needs(rights.Read(rights.Prefix(parsed.prefix)), rights.Read(rights.Releases(parsed.prefix))))
	}
}

const firstReleaseHint = `"apply --message TEXT" records one.`

// first returns the first number of the arguments, or else the current release.
func (r releaseReader) first() (int64, error) {
	switch {
	case r.numbers[0] != 0:
		return r.numbers[0], nil
	case r.list.Current != 0:
		return r.list.Current, nil
	}
	return 0, &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("%q has no current release", r.Prefix), Hint: firstReleaseHint}
}

// releaseListing is the output of release list.
type releaseListing struct {
	publisher.List
	Drift   []string            `json:"drift"`
	Rollout *publisher.Progress `json:"rollout"`

	Stages publisher.FolderStages `json:"stages,omitzero"`
	Failed []string               `json:"failed_machines,omitempty"` // they report an error for keys of the folder
}

// failedMachines returns the names of the machines that report an error, as far as the user may know.
func (r releaseReader) failedMachines(ctx context.Context) (names []string) {
	if !mayReadReports(ctx, r.session, r.Prefix) {
		return nil
	}
	all, err := r.session.MachinesFor(release.Root+r.Prefix).List(ctx, r.Prefix)
	if err != nil && !cli.IsDenial(err) {
		warnf(r.cmd, "failed machines are not shown: %v.", err)
	}
	for _, m := range all.Machines {
		if m.Status == machines.Failed {
			names = append(names, m.Machine)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func mayReadReports(ctx context.Context, s *cli.Session, prefix string) bool {
	return s.MayRead(release.Root+prefix)(ctx, machines.Root+prefix)
}

func releaseListCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [folder]",
		Short: "List the releases of a folder, its drift, and the running rollout",
		Long:  "List the releases of a folder, its drift, and the running rollout. Without a folder, list the folders with releases.",
		Example: `
{{program}} release list
{{program}} release list /config/`,
		Args: cli.AtMost(1),
		RunE: readReleases(a, func(ctx context.Context, r releaseReader) error {
			drift, err := r.Drift(ctx)
			if cli.IsDenial(err) {
				warnf(r.cmd, "drift is not shown, because that requires the permission to read %s.", shell.Quote(r.Prefix))
			} else if err != nil {
				return err
			}
			l := releaseListing{List: r.list, Drift: append([]string{}, drift...)}
			if l.Rollout, err = r.Rollout(ctx); cli.IsDenial(err) {
				warnf(r.cmd, "listing the machines of the rollout requires a grant on --reports %s.", shell.Quote(r.Prefix))
			} else if err != nil {
				return err
			}
			if l.Stages, err = r.Stages(ctx); err != nil {
				return err
			}
			l.Failed = r.failedMachines(ctx)
			if len(l.Releases) == 0 {
				r.cmd.PrintErrln("The folder has no release; its subfolders may have their own.", firstReleaseHint)
			}
			return a.Print(r.cmd, printer.Output{JSON: l, Table: l.table, Simple: func(p *printer.Printer) {
				p.Columns(l.table())
				l.showNotes(p, a.Called, r.Prefix)
			}})
		}),
	}
	listReleases := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return listReleases(cmd, args)
		}
		return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
			return listFolders(a, cmd, s.Getter(ctx))
		}, cli.OnlyShows)
	}
	return cmd
}

// listFolders prints the folders whose releases the user may read.
func listFolders(a *cli.App, cmd *cobra.Command, get apiclient.Getter) error {
	var all publisher.Folders
	if _, err := get("releases/folders", nil, &all); err != nil {
		return err
	}
	switch {
	case len(all.Folders) == 0:
		cmd.PrintErrln("No folder has a release that you may read.", firstReleaseHint)
	case !all.Complete:
		warnf(cmd, "only the first %d folders are listed.", len(all.Folders))
	}
	var rows [][]string
	for _, f := range all.Folders {
		rollout := NumberCell(f.Rollout)
		if f.Abandoned {
			rollout = string(release.Interrupted)
		}
		rows = append(rows, []string{printer.Cell(f.Folder), NumberCell(f.Current), rollout, fmt.Sprint(f.Failed)})
	}
	return a.Print(cmd, printer.Tabular(all, []string{"folder", "current", "rollout", "failed machines"}, rows))
}

func (l releaseListing) table() (header []string, rows [][]string) {
	for _, r := range l.Releases {
		status := string(r.Status)
		if r.Number == l.Current {
			status = "current"
		}
		rows = append(rows, []string{
			fmt.Sprint(r.Number), status, printer.ShowTime(r.Time), printer.Cell(r.Author), fmt.Sprint(r.Changes),
			printer.Cell(l.warningOf(r) + printer.Shorten(r.Message, 72)),
		})
	}
	return []string{"release", "status", "time", "author", "changes", "message"}, rows
}

// warningOf returns what precedes the message of a release that is not healthy. Scripts rely on the other columns.
func (l releaseListing) warningOf(r release.Release) string {
	switch {
	case r.Number == l.Current && len(l.Failed) > 0:
		return fmt.Sprintf("[failing on %s] ", printer.Plural(len(l.Failed), "machine", "machines"))
	case r.Repeats != 0:
		return fmt.Sprintf("[repeats the failed release %d] ", r.Repeats)
	}
	return ""
}

func (l releaseListing) showNotes(p *printer.Printer, program, prefix string) {
	if len(l.Failed) > 0 {
		p.Linef("\nFailing: %s. To see the errors: %s machines %s", listMachines(l.Failed), program, shell.Quote(prefix))
	}
	if !l.Stages.IsZero() {
		p.Linef("\n%s", describeStages(prefix, l.Stages))
	}
	current := slices.IndexFunc(l.Releases, func(r release.Release) bool { return r.Number == l.Current })
	if l.Unfinished && current >= 0 {
		p.Linef("\nRelease %d is only partly written. Unless its command is still running, repair the folder.\n%s",
			l.Current, unfinishedHint(program, prefix, l.Releases[current]))
	}
	if len(l.Drift) > 0 {
		p.Linef("\nDrift: %s edited after release %d. To see the edits: %s release diff %s",
			printer.Plural(len(l.Drift), "key was", "keys were"), l.Current, program, shell.Quote(prefix))
	}
	if l.Rollout != nil {
		p.Linef("\n%s:", stageTitle(*l.Rollout))
		showMachines(p, *l.Rollout)
		showNextStep(p, *l.Rollout, program, prefix)
	}
}

func releaseShowCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show <folder> [release]",
		Short:   "Print a release and its content, by default the current one",
		Long:    `Print a release as a YAML document that apply accepts, with its description in comments.`,
		Example: "\n{{program}} release show /config/ 12",
		Args:    cli.Between(1, 2, "a folder, and the number of a release"),
		RunE: readReleases(a, func(ctx context.Context, r releaseReader) error {
			number, err := r.first()
			if err != nil {
				return err
			}
			shown, values, err := r.Get(ctx, number)
			if err != nil {
				return err
			}
			format := fileformat.YAML
			if a.WriteOut == printer.FormatJSON {
				format = fileformat.JSON
			}
			document, err := folder.Encode(folder.Of(values), format, folder.ExportTitle(r.Prefix))
			if err != nil {
				return err
			}
			return a.Print(r.cmd, printer.Output{
				JSON: struct {
					release.Release
					Content json.RawMessage `json:"content"`
				}{shown, document},
				Simple: func(p *printer.Printer) {
					p.WriteString(string(document))
					describeRelease(p, shown)
				},
			})
		}),
	}
}

func describeRelease(p *printer.Printer, r release.Release) {
	for _, field := range [][2]string{
		{"release", fmt.Sprint(r.Number)}, {"status", string(r.Status)}, {"reason", r.Reason},
		{"time", printer.ShowTime(r.Time)}, {"author", r.Author}, {"message", r.Message},
	} {
		if field[1] != "" {
			p.Linef("# %-8s %s", field[0]+":", printer.Escape(field[1]))
		}
	}
	for _, a := range r.Approvals {
		p.Linef("# stage %d was approved by %s at %s", a.Stage, printer.Escape(cmp.Or(a.User, "an anonymous user")), printer.ShowTime(a.Time))
	}
}

func releaseDiffCommand(a *cli.App) *cobra.Command {
	var h hider
	var exitCode bool
	cmd := &cobra.Command{
		Use:   "diff <folder> [from [to]]",
		Short: "Compare two releases, or a release with the folder",
		Long: `Compare two releases, in the format of diff -u. With one number, compare that release with the folder.
Without any, show the edits that were made after the current release. With -w json, each key is one line.`,
		Example: `
{{program}} release diff /config/ 11 12
{{program}} release diff /config/ --exit-code    # 8 if the folder has drifted`,
		Args: cli.Between(1, 3, "a folder, and the numbers of two releases"),
		RunE: readReleases(a, func(ctx context.Context, r releaseReader) (err error) {
			from, err := r.first()
			if err != nil {
				return err
			}
			differences, err := r.Diff(ctx, from, cmp.Or(r.numbers[1], publisher.Live))
			if err != nil {
				return err
			}
			p := printer.New(r.cmd.OutOrStdout())
			defer p.Finish(&err)
			for _, d := range differences {
				if a.WriteOut == printer.FormatJSON {
					_ = json.NewEncoder(p).Encode(differenceJSON(d, h)) // Finish reports a failed write
				} else {
					showValues(p, d.Name, d.Name, d.From, d.To, h)
				}
			}
			if exitCode && len(differences) > 0 {
				return &exit.Failure{Code: exit.Differs}
			}
			return nil
		}),
	}
	h.register(cmd)
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "exit with 8 if there is a difference")
	return cmd
}

func differenceJSON(d publisher.Difference, h hider) (out apiclient.Difference) {
	side := func(value []byte) *apiclient.Version {
		if value == nil {
			return nil
		}
		v := &apiclient.Version{Size: len(value)}
		h.values(func() { v.Value, v.ValueBase64 = textOrBytes(value) })
		return v
	}
	out.Key, out.KeyBase64 = textOrBytes([]byte(d.Name))
	out.From, out.To = side(d.From), side(d.To)
	return out
}
