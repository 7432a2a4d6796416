package folders

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// shownMax is how many differences apply shows. People read no more, and a diff of many keys takes longer than
// writing them.
const shownMax = 100

type applyFlags struct {
	source, check                  string
	input                          sourceFlags
	prune, force, dryRun, exitCode bool
	trim, full, allKeys, skipTTL   bool
	wait                           waitFlag
	release                        releaseFlags
	confirmation                   cli.Confirmation
}

// ApplyCommand returns the command apply.
func ApplyCommand(a *cli.App) *cobra.Command {
	var flags applyFlags
	cmd := &cobra.Command{
		Use:   "apply <directory|file|-> <folder>",
		Short: "Update a folder of keys from a document or a directory of files",
		Long: `Compare the keys of a folder with a document or a directory of files, show
the difference, and write it: at one revision, unless it exceeds the limits of a transaction.

A document is ` + fileformat.Documents.Titles("or") + `, or the output of "consul kv export" or
"etcdctl get -w json". A list becomes the keys name/0, name/1 and so on, and is replaced as a whole.

On a terminal, the command asks before it writes. Keys that the document does not have stay,
unless --prune is given. If the document is an export, and one of these keys has changed in the
store since then, nothing is written without --force. A .json, .yaml or .toml value must parse.

--message records the result as a numbered release, which "release rollback" can undo at any time.
With --stages, the machines that run "sync --report" receive it in stages before the folder is
written. If one of them fails, all return to the current release. In a subfolder that has
releases of its own, a release writes only what has changed in the document since the last one.

If "release stages" has given the folder stages of its own, each change is such a release, unless
you add --stages none. That flag is also required to write changes at once whose rollout has failed.

Values may be secrets. Unless the output is a terminal, or you add --dry-run or --show-values, the
command hides them, together with the output of --check and the errors of machines.`,
		Example: `
{{program}} export /config/ config.yaml && vi config.yaml
{{program}} apply config.yaml /config/
{{program}} apply config.yaml /config/ --message "Raise the pool size" --stages 1,25%,100%
{{program}} apply config /config/ --prune --dry-run --exit-code   # for CI: 8 if there is a difference`,
		Args: cli.Between(1, 2, "a file or directory, and a folder"),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, target := "-", args[len(args)-1]
			if len(args) == 2 {
				source = args[0]
			}
			flags.source = source
			if target == "" && flags.prune && !flags.allKeys { // most likely a variable that is not set
				return &exit.Failure{
					Code: exit.BadArgs,
					Err:  errors.New(`the folder "" is every key of the store, and --prune deletes those that the document does not have`),
					Hint: "Name a folder, such as /config/. If you mean every key, add --all-keys.",
				}
			}
			if err := flags.validate(cmd.Flags(), FolderPrefix(target)); err != nil {
				return err
			}
			defer flags.input.heap.restore()
			want, err := readSource(a, cmd, source, FolderPrefix(target), &flags.input)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r := newResult(FolderPrefix(target), flags.dryRun)
				if err := flags.release.inherit(ctx, s, r.Folder, source); err != nil {
					return err
				}
				if !flags.release.inherited.IsZero() {
					s.Need(flags.needs(r.Folder)...)
				}
				err := flags.wait.around(ctx, cmd, s, r.Folder, func() (int64, error) {
					revision, err := apply(ctx, a, cmd, s, want, flags, r)
					if r.Rollout != nil {
						flags.wait.excused = r.Rollout.Tolerated()
					}
					return revision, err
				})
				return r.conclude(ctx, cmd, flags.input.hider, flags.wait.awaited, err)
			}, cli.Needs(flags.needs(FolderPrefix(target))...), cli.NoDeadline)
		},
	}
	fs := cmd.Flags()
	flags.input.register(cmd)
	fs.BoolVar(&flags.prune, "prune", false, "delete the keys that the document does not have, except those with a lease or TTL")
	fs.BoolVar(&flags.allKeys, "all-keys", false, `with --prune: allow the folder "", which is every key outside /kvorum/`)
	fs.BoolVar(&flags.force, "force", false, "write even if keys were changed in the store since the export")
	fs.BoolVar(&flags.dryRun, "dry-run", false, "show the difference, and change nothing")
	fs.BoolVar(&flags.exitCode, "exit-code", false, "with --dry-run: exit with 8 if there is a difference")
	flags.confirmation.Register(cmd)
	fs.BoolVar(&flags.trim, "trim", false, "remove a trailing newline from each value, unless the stored value has one")
	registerSkipTTL(fs, &flags.skipTTL)
	registerFull(fs, &flags.full)
	flags.input.hider.registerForWrite(cmd, &flags.dryRun)
	fs.StringVar(&flags.check, "check", "", "shell command that must accept the proposed files, in the directory {{.src}}")
	flags.wait.register(cmd, 2)
	flags.release.register(fs)
	return cli.Narrated(cmd)
}

func registerFull(fs *pflag.FlagSet, full *bool) {
	fs.BoolVar(full, "full", false, "show all differences, not only the first hundred")
}

func (f *applyFlags) validate(fs *pflag.FlagSet, prefix string) error {
	if f.dryRun {
		f.wait.limit = 0
	}
	if fs.Changed("check") && f.check == "" { // most likely a variable that is not set
		return exit.BadArgsf("--check is empty")
	}
	if _, err := child.CheckCommand(f.check, ""); err != nil {
		return exit.BadArgsf("%w", err)
	}
	return f.release.validate(fs, prefix)
}

// needs returns the permissions for applying a document to the folder with a prefix.
func (f applyFlags) needs(prefix string) []rights.Need {
	if f.dryRun {
		return []rights.Need{rights.Read(rights.Prefix(prefix))}
	}
	needs := []rights.Need{rights.Write(rights.Prefix(prefix))}
	if f.release.message != "" {
		needs = append(needs, rights.Write(rights.Releases(prefix)))
	}
	if f.wait.limit != 0 || len(f.release.stages) > 0 {
		needs = append(needs, rights.Read(rights.Reports(prefix)))
	}
	return needs
}

// apply makes the folder of a result equal to a document, and returns the revision of its last write, if any.
func apply(
	ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, doc folder.Document, flags applyFlags, r *result,
) (revision int64, err error) {
	c, get, prefix := s.Client, s.Getter(ctx), r.Folder
	stored, untrimmed := readFolder(a, cmd, c, prefix, 0), doc.Folder
	var target plan.Target
	var merged publisher.Merged
	err = stored.withNewest(ctx, func(now plan.Target) (err error) {
		target = now
		if doc.History != "" {
			target.Lineage = cli.LineageOf(ctx, c)
		}
		if flags.trim { // each attempt would remove another newline
			doc.Keys = maps.Clone(untrimmed.Keys)
		}
		merged, err = flags.plan(ctx, s, doc, target)
		return err
	})
	if err != nil {
		return 0, err
	}
	if flags.trim {
		warnOfTrimmed(cmd, untrimmed, doc.Folder)
	}
	planned := merged.Applied
	if err := checkSize(ctx, a, c, planned.Changes); err != nil { // before the difference is shown
		return 0, err
	}
	p := printer.New(cmd.OutOrStdout())
	defer p.Finish(&err)
	flags.show(cmd, p, planned, prefix)
	r.planned(cmd, p, planned.Changes, merged.LeftOut)
	_ = p.Flush() // the output of the check follows; a failed write is reported later
	if err := flags.release.checkSyntax(planned.Malformed); err != nil {
		return 0, err
	}
	if err := flags.runCheck(ctx, cmd, stored, planned.Changes); err != nil {
		return 0, err
	}
	if len(planned.Changes) == 0 {
		if planned.LeftOutDiffers {
			p.Linef("No difference outside the subfolders that are left out. To change their keys, apply a document to them.")
		} else {
			p.Linef("No difference.")
		}
		if flags.dryRun || flags.release.message == "" || flags.release.isImplied {
			return 0, nil
		}
		return publish(ctx, a, cmd, s, p, flags.proposal(target, merged), flags.input.hider, r)
	}
	if err := checkConflicts(planned, prefix); err != nil && !flags.force {
		return 0, err
	}
	if err := flags.checkStages(ctx, cmd, s, p, flags.proposal(target, merged)); err != nil {
		return 0, err
	}
	// The store would reject the changes only after the last stage.
	if len(flags.release.stages) > 0 {
		if f := quotaFailure(plan.CheckQuotas(readQuotas(get), planned.Changes, true)); f != nil {
			return 0, f
		}
	}
	ask := flags.confirmation.Asks(cmd)
	if (flags.dryRun || ask) && !fits(ctx, a, c, planned.Changes) {
		if err := checkQuotas(get, planned.Changes); err != nil {
			return 0, err
		}
		p.Linef(severalSteps)
	}
	what := describeChanges(planned.Changes) + " " + below(prefix)
	if flags.dryRun {
		if err := plan.CheckQuotas(readQuotas(get), planned.Changes, false); err != nil {
			warnf(cmd, "%v.", err)
		}
		r.previewStages(ctx, cmd, s, p, flags.proposal(target, merged))
		p.Linef("This would %s.", what)
		if flags.exitCode {
			return 0, &exit.Failure{Code: exit.Differs}
		}
		return 0, nil
	}
	if err := p.Flush(); err != nil {
		return 0, &exit.Failure{Code: exit.IO, Err: err}
	}
	if err := flags.confirmation.Ask(cmd, strings.ToUpper(what[:1])+what[1:]+"?"); err != nil {
		return 0, err
	}
	err = planned.ReplaceLeases(func(id, ttl int64) (int64, error) { return resolveLease(ctx, a, c, id, ttl) })
	if err != nil {
		return 0, err
	}
	finish := func(last int64) (int64, error) {
		if planned.Newlines > 0 {
			p.Linef("The line breaks are in the store now, where --trim keeps them: undo this before you add it.")
		}
		target.Folder, target.Revision = readFolder(a, cmd, c, prefix, last).folder(ctx), last
		err := flags.updateSource(cmd, p, doc, planned, target)
		if errors.Is(err, rpctypes.ErrCompacted) {
			err = stored.withNewest(ctx, func(now plan.Target) error {
				now.Lineage = target.Lineage
				return flags.updateSource(cmd, p, doc, planned, now)
			})
		}
		return last, err
	}
	if flags.release.message != "" {
		last, err := publish(ctx, a, cmd, s, p, flags.proposal(target, merged), flags.input.hider, r)
		if err != nil {
			return 0, err
		}
		return finish(last)
	}
	done, err := commit(ctx, a, cmd, s, planned.Changes, false)
	r.Revision = done.last
	if done.changes() > 0 {
		defer showUndo(a, p, prefix, done)
	}
	if err != nil {
		total := printer.Plural(len(planned.Changes), "key", "keys")
		return 0, unfinished(done, fmt.Sprintf("%d of %s were changed", done.changes(), total), err)
	}
	done.report(p, fmt.Sprintf("Changed %s %s", printer.Plural(done.changes(), "key", "keys"), below(prefix)))
	return finish(done.last)
}

// plan returns the changes for a document. Only a release treats subfolders with releases specially.
func (f applyFlags) plan(ctx context.Context, s *cli.Session, doc folder.Document, target plan.Target) (publisher.Merged, error) {
	options := plan.ApplyOptions{Prune: f.prune, Trim: f.trim, Force: f.force, TTLs: plan.TTLs(f.skipTTL)}
	if f.release.message == "" {
		planned, err := plan.Apply(doc, target, options)
		return publisher.Merged{Applied: planned}, err
	}
	merged, err := releasesOf(s, target.Prefix).PlanDocument(ctx, doc, target, options)
	if errors.As(err, new(*publisher.MergeError)) {
		err = &exit.Failure{
			Code: exit.Error, Err: err,
			Hint: "Nothing was changed. Make the two agree once: copy the stored value into the document, or release the document's\n" +
				"value in that subfolder. To see all differences, use --dry-run without --message.",
		}
	}
	return merged, err
}

func (f applyFlags) proposal(target plan.Target, m publisher.Merged) publisher.Proposal {
	return publisher.Proposal{
		Changes: m.Changes, LeftOut: m.LeftOut, Merge: m.Merge, Revision: target.Revision, Message: f.release.message,
		Stages: f.release.stages, Limit: cmp.Or(f.wait.limit, defaultWait), Elsewhere: f.release.elsewhere,
		Tolerance: f.release.tolerance,
	}
}

// updateSource gives an applied export the revision of the folder, or says why it cannot.
func (f applyFlags) updateSource(
	cmd *cobra.Command, p *printer.Printer, doc folder.Document, planned *plan.Applied, now plan.Target,
) error {
	if planned.Base == 0 || isStream(f.source) {
		return nil
	}
	if doc.UTF16 || f.input.options.Document != 0 {
		p.Linef("The revision in %s cannot be updated: export again before the next change.", f.source)
		return nil
	}
	others, err := plan.Drift(doc, planned.Base, now.Folder)
	if err != nil {
		return err
	} else if others > 0 {
		p.Linef("Others have changed %s %s meanwhile: export again before you continue.",
			printer.Plural(others, "key", "keys"), below(now.Prefix))
		return nil
	}
	if err := f.noteRevision(cmd, now.Revision, now.Lineage.ID.String()); err != nil {
		return err
	}
	p.Linef("The revision in %s is %d now.", f.source, now.Revision)
	return nil
}

// warnOfTrimmed names the values of several lines that --trim has changed. Those are usually whole files, and programs such as
// HAProxy and OpenSSH reject a file without its final newline.
func warnOfTrimmed(cmd *cobra.Command, before, after folder.Folder) {
	for _, name := range after.Names() {
		if value := after.Keys[name].Value; len(value) < len(before.Keys[name].Value) && bytes.ContainsRune(value, '\n') {
			warnf(cmd, "--trim removes the final newline of %q, which has several lines: omit the flag to store it unchanged.", name)
		}
	}
}

func below(prefix string) string {
	if prefix == "" {
		return "in the whole store"
	}
	return "below " + folder.PrintableLine(prefix)
}

// show prints the changes and warnings of a plan, and what it skips.
func (f applyFlags) show(cmd *cobra.Command, p *printer.Printer, planned *plan.Applied, prefix string) {
	showWarnings(cmd, planned.Warnings)
	for _, m := range planned.Malformed {
		warnf(cmd, "the value of %s has a syntax error: %v.", m.Key, f.input.hider.syntaxError(m.Err))
	}
	showChanges(p, &planned.Plan, prefix, f.full, f.input.hider)
	if planned.Kept > 0 {
		p.Linef("%s %s that the document does not have: --prune deletes them.",
			printer.Plural(planned.Kept, "key", "keys"), below(prefix))
	}
	if planned.Unread > 0 && f.prune {
		p.Linef("%s of skipped files: not deleted.", printer.Plural(planned.Unread, "key", "keys"))
	}
	if leased := planned.Owned - planned.Expiring; leased > 0 {
		p.Linef("%s with a lease: not deleted, since running programs own them.", printer.Plural(leased, "key", "keys"))
	}
	showExpiring(p, planned.Expiring)
	if planned.Newlines > 0 {
		p.Linef("%s only by a line break at the end, which editors add: --trim removes it.",
			printer.Plural(planned.Newlines, "value differs", "values differ"))
	}
}

func showChanges(p *printer.Printer, planned *plan.Plan, prefix string, full bool, h hider) {
	shown := 0
	for change := range planned.ForReview() {
		if shown == shownMax && !full {
			p.Linef("%s not shown: --full shows all.",
				printer.Plural(len(planned.Changes)-shown, "more difference is", "more differences are"))
			break
		}
		showChange(p, change, prefix, h)
		shown++
	}
}

// registerSkipTTL adds the flag that selects plan.SkipTTLs.
func registerSkipTTL(fs *pflag.FlagSet, skip *bool) {
	fs.BoolVar(skip, "skip-ttl", false, "skip keys with a TTL of the v2 API, which running programs may own")
}

// showExpiring reports the keys that a plan skips because of their TTL.
func showExpiring(p *printer.Printer, keys int) {
	if keys > 0 {
		p.Linef("%s with a TTL: not changed, since running programs own them.", printer.Plural(keys, "key", "keys"))
	}
}

// revisionLine matches the line with the revision of an export.
var revisionLine = regexp.MustCompile(`(?m)^(revision: |# revision: |\s*\{?\s*"revision":\s*)\d+`)

// noteRevision updates the revision and history ID in an export after it was applied. Otherwise, the next apply would
// mistake these changes for another client's.
func (f applyFlags) noteRevision(cmd *cobra.Command, revision int64, history string) error {
	file := f.source
	if isDirectory(file) {
		file = filepath.Join(file, folder.StateFile)
	}
	text, err := os.ReadFile(file)
	text = folder.ReplaceHistory(text, history)
	if at := revisionLine.FindSubmatchIndex(text); err == nil && at == nil {
		err = errors.New("its revision is not at the beginning of a line, as export writes it")
	} else if err == nil {
		err = replacer(cmd).WriteFile(file,
			durable.Bytes(slices.Concat(text[:at[3]], fmt.Append(nil, revision), text[at[1]:])))
	}
	if err != nil {
		return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("all keys were written, but not the revision %d into %s: %w", revision, file, err), Hint: "The next apply needs --force, or a new export."}
	}
	return nil
}

// describeChanges returns what is going to happen: "change 3 keys and delete 1".
func describeChanges(changes []plan.Change) string {
	deletions := 0
	for i := range changes {
		if changes[i].Delete {
			deletions++
		}
	}
	puts := len(changes) - deletions
	switch {
	case deletions == 0:
		return "change " + printer.Plural(puts, "key", "keys")
	case puts == 0:
		return "delete " + printer.Plural(deletions, "key", "keys")
	}
	return fmt.Sprintf("change %s and delete %d", printer.Plural(puts, "key", "keys"), deletions)
}
