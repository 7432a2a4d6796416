package folders

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/shell"
)

func stagesCommand(a *cli.App) *cobra.Command {
	var tolerate string
	var observe time.Duration
	cmd := &cobra.Command{
		Use:   "stages <folder> [stages|none]",
		Short: "Show, set or remove the stages in which each change of a folder is rolled out",
		Long: `Give a folder stages of its own, in the syntax of "apply --stages". apply, the console and the HTTP
route of releases then roll out each change of the folder in them, unless the caller gives others, or
"none". Rollbacks stay immediate. Other commands, such as put, write at once.

The stages also cover the subfolders, except those with stages of their own, and those that had releases
when the stages were first set. The command lists them.

Without stages, the command shows those of the folder. "none" removes them.`,
		Example: `
{{program}} release stages /config/ 1,25%,100% --observe 2m
{{program}} release stages /config/
{{program}} release stages /config/ none`,
		Args: cli.Between(1, 2, "a folder, and its stages"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := parseReleaseArgs(args[:1])
			if err != nil {
				return err
			}
			p, err := parseFolderStages(cmd, args[1:], observe, tolerate)
			if err != nil {
				return err
			}
			need := rights.Read
			if len(args) > 1 {
				need = rights.Write
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) (err error) {
				var own publisher.FolderStages
				f := releasesOf(s, r.prefix)
				if len(args) > 1 {
					own, err = f.SetStages(ctx, p.Stages, p.Tolerance)
				} else if _, err = f.List(ctx); err == nil { // unlike Stages, it reports a denial
					own, err = f.Stages(ctx)
				}
				if err != nil {
					return err
				}
				warnOfEmptyStages(ctx, cmd, s, f, p)
				shown := shownStages{FolderStages: own}
				if shown.Reach, err = reachOf(ctx, s, f, own); err != nil {
					warnf(cmd, "it is not known which stages cover this folder and its subfolders: %v.", err)
				}
				return a.Print(cmd, printer.Output{JSON: shown, Simple: func(p *printer.Printer) { shown.print(p, r.prefix) }})
			}, cli.NoDeadline, cli.Needs(need(rights.Releases(r.prefix))))
		},
	}
	registerStageOptions(cmd.Flags(), &observe, &tolerate)
	return cmd
}

// shownStages is the result of "release stages".
type shownStages struct {
	publisher.FolderStages
	publisher.Reach
}

func (s shownStages) print(p *printer.Printer, prefix string) {
	p.Linef("%s", describeStages(prefix, s.FolderStages))
	if s.CoveredBy != "" {
		p.Linef("The stages of %s cover it.", printer.Escape(s.CoveredBy))
	}
	if len(s.Exempt) > 0 {
		p.Linef("These subfolders are exempt, because they have stages of their own, or had releases before:")
	}
	for _, folder := range s.Exempt {
		p.Linef("  %s", printer.Escape(folder))
	}
}

// reachOf asks a member if the user may not read the releases of the outer folders. Other servers do not tell.
func reachOf(ctx context.Context, s *cli.Session, f publisher.Folder, own publisher.FolderStages) (publisher.Reach, error) {
	f.MayRead = s.MayRead(f.Prefix)
	reach, err := f.Reach(ctx)
	if err == nil && own.IsZero() && reach.CoveredBy == "" && !f.MayRead(ctx, release.Root) {
		_, _ = s.Request(ctx, apiclient.Request{Path: "releases", Query: url.Values{"prefix": {f.Prefix}}}, &reach)
	}
	return reach, err
}

// parseFolderStages returns the stages and the tolerance of at most one argument.
func parseFolderStages(cmd *cobra.Command, args []string, observe time.Duration, tolerate string) (p publisher.Proposal, err error) {
	fs := cmd.Flags()
	if len(args) == 0 || args[0] == publisher.NoStages {
		if fs.Changed("observe") || fs.Changed("tolerate") {
			return p, exit.BadArgsf("--observe and --tolerate require stages")
		}
		return p, nil
	}
	if observe < 0 {
		return p, exit.BadArgsf("--observe must not be negative")
	}
	if p.Stages, err = publisher.ParseStages(args[0], observe); err != nil {
		return p, exit.BadArgsf("the %w", err)
	}
	if fs.Changed("tolerate") {
		if p.Tolerance, err = publisher.ParseTolerance(tolerate); err != nil {
			return p, exit.BadArgsf("--%w", err)
		}
	}
	return p, nil
}

// warnOfEmptyStages only warns, because the machines may not exist yet.
func warnOfEmptyStages(ctx context.Context, cmd *cobra.Command, s *cli.Session, f publisher.Folder, p publisher.Proposal) {
	if len(p.Stages) == 0 || !mayReadReports(ctx, s, f.Prefix) {
		return
	}
	plans, _ := f.Preview(ctx, p) // the next rollout reports any error
	for _, one := range plans {
		if one.Err != nil {
			warnf(cmd, "a change would be rejected now, because %v.", one.Err)
			return
		}
	}
}

func describeStages(prefix string, s publisher.FolderStages) string {
	if s.IsZero() {
		return fmt.Sprintf("%s has no stages of its own.", printer.Escape(prefix))
	}
	text := fmt.Sprintf("Changes of %s are rolled out in the stages %s", printer.Escape(prefix), printer.Escape(s.Stages))
	if s.Tolerate != "" {
		text += ", with a tolerance of " + printer.Escape(s.Tolerate)
	}
	return text + "."
}

// inherit takes the folder's own stages unless the flags choose any. They make a release of each change, with a message that
// names its source.
func (f *releaseFlags) inherit(ctx context.Context, s *cli.Session, prefix, source string) (err error) {
	f.folder = releasesOf(s, prefix)
	f.folder.MayRead = s.MayRead(prefix)
	if f.hasChosen {
		return nil
	}
	if f.inherited, err = f.folder.Stages(ctx); err != nil {
		return err
	}
	if f.inherited.IsZero() {
		return f.withoutStages
	}
	if f.hasObserve {
		if f.inherited, err = f.inherited.Observing(f.observe); err != nil {
			return err
		}
	}
	stages, tolerance, err := f.inherited.Parse()
	f.stages = stages
	if f.tolerate == "" {
		f.tolerance = tolerance
	}
	if f.message == "" {
		f.message, f.isImplied = "Apply "+sourceTitle(source), true
	}
	return err
}

func sourceTitle(source string) string {
	if source == "-" {
		return "the standard input"
	}
	return printer.Shorten(printer.Escape(source), 200)
}

// checkStages says which of the folder's protections apply to a proposal, and rejects one that would bypass stages unasked.
func (f applyFlags) checkStages(ctx context.Context, cmd *cobra.Command, s *cli.Session, p *printer.Printer, proposal publisher.Proposal) error {
	r := f.release
	if !r.hasChosen {
		if err := f.checkBypass(ctx, s, proposal); err != nil {
			return err
		}
	}
	if !r.inherited.IsZero() {
		p.Linef("%s To write at once, add --stages none.", describeStages(r.folder.Prefix, r.inherited))
	}
	if len(r.stages) > 0 {
		return nil
	}
	return f.checkFailure(ctx, cmd, proposal.Changes)
}

// checkFailure rejects changes without stages that have failed in a rollout. With --stages none, it only warns.
func (f applyFlags) checkFailure(ctx context.Context, cmd *cobra.Command, changes []plan.Change) error {
	failure, err := f.release.folder.FindFailure(ctx, changes)
	switch {
	case err != nil:
		err = fmt.Errorf("it is not known whether a rollout of these changes has failed: %w", err)
	case failure != nil:
		err = fmt.Errorf("%s: %s", failure.Summary(), folder.PrintableLine(f.input.hider.failureReason(failure)))
	default:
		return nil
	}
	if f.release.hasChosen {
		warnf(cmd, "%v. Without stages, they reach all machines at once.", err)
		return nil
	}
	if failure == nil { // Connect explains it
		return err
	}
	return &exit.Failure{
		Code: exit.Error, Err: err,
		Hint: "Nothing was changed. Correct the changes, or try them again with --message and --stages.\n" +
			"To write them to all machines at once, add --stages none.",
	}
}

func (f applyFlags) checkBypass(ctx context.Context, s *cli.Session, proposal publisher.Proposal) error {
	r := f.release
	err := r.folder.CheckBypass(ctx, proposal)
	if err == nil && r.inherited.IsZero() && !f.dryRun && !r.folder.MayRead(ctx, release.Root) {
		err = askForStages(ctx, s, proposal.Changes)
	}
	bypass, ok := errors.AsType[*publisher.BypassError](err)
	switch {
	case !ok:
		return err
	case bypass.Folder == r.folder.Prefix:
		s.Need(rights.Write(rights.Releases(bypass.Folder)), rights.Read(rights.Reports(bypass.Folder)))
		return &exit.Failure{
			Code: exit.Permission, Err: rpctypes.ErrPermissionDenied,
			Hint: "Nothing was changed. The folder has stages of its own, and a rollout needs grants on its releases and reports.",
		}
	}
	hint := fmt.Sprintf("Nothing was changed. Apply those keys to %s, or add --stages none to write them at once.", shell.Quote(bypass.Folder))
	if strings.HasPrefix(r.folder.Prefix, bypass.Folder) {
		hint += fmt.Sprintf("\nIf this subfolder has its own machines, give it stages: {{program}} release stages %s 1,100%%", shell.Quote(r.folder.Prefix))
	}
	return &exit.Failure{Code: exit.Error, Err: err, Hint: hint}
}

// askForStages returns a *publisher.BypassError if stages cover a changed key. A member tells that even to a user without a grant
// on the releases. Other servers do not, so errors are ignored.
func askForStages(ctx context.Context, s *cli.Session, changes []plan.Change) error {
	var owner publisher.Owner
	asked := map[string]bool{} // by folder
	for _, c := range changes {
		parent := c.Key[:strings.LastIndexByte(c.Key, '/')+1]
		if asked[parent] || (owner.Extent != "" && strings.HasPrefix(c.Key, owner.Extent)) {
			continue
		}
		asked[parent], owner = true, publisher.Owner{}
		if _, err := s.Request(ctx, apiclient.Request{Path: "releases/owner", Query: url.Values{"key": {c.Key}}}, &owner); err != nil {
			return nil
		}
		if owner.Staged {
			return &publisher.BypassError{Folder: owner.Folder}
		}
	}
	return nil
}
