package folders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/user"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// releaseFlags are the flags that make apply publish a release.
type releaseFlags struct {
	message, stageList string
	tolerate           string
	observe            time.Duration
	allowInvalid       bool
	elsewhere          bool

	// Set by validate.
	stages        []publisher.Stage
	tolerance     publisher.Tolerance
	hasChosen     bool  // --stages is given
	hasObserve    bool  // --observe is given
	withoutStages error // about a flag that is valid only if the folder has stages of its own

	// Set by inherit.
	folder    publisher.Folder
	inherited publisher.FolderStages
	isImplied bool // only those stages make the change a release
}

func (f *releaseFlags) register(fs *pflag.FlagSet) {
	fs.StringVarP(&f.message, "message", "m", "", "record the result as a numbered release with this message")
	fs.StringVar(&f.stageList, "stages", "",
		"roll the release out in stages, such as 1,25%,100%, tag=canary:5m,100%, machine=web1:manual,100% or none (default: the folder's own)")
	registerStageOptions(fs, &f.observe, &f.tolerate)
	fs.BoolVar(&f.allowInvalid, "allow-invalid", false, "write .json, .yaml and .toml values that do not parse")
	fs.BoolVar(&f.elsewhere, "retry-elsewhere", false, "try changes that have just failed on other machines, if theirs are gone")
}

func registerStageOptions(fs *pflag.FlagSet, observe *time.Duration, tolerate *string) {
	fs.StringVar(tolerate, "tolerate", "", "how many selected machines may leave or fall silent after the first stage, such as 2 or 5%")
	fs.DurationVar(observe, "observe", publisher.DefaultObserve, "how long to observe each stage that has no time of its own")
}

func (f *releaseFlags) validate(fs *pflag.FlagSet, prefix string) (err error) {
	f.hasChosen, f.hasObserve = fs.Changed("stages"), fs.Changed("observe")
	isGiven := func(flag string) bool {
		return fs.Changed(flag) && (flag != "stages" || f.stageList != publisher.NoStages)
	}
	for _, rule := range []struct {
		flag, required string
		isInheritable  bool // the folder's own stages replace the required flag
	}{
		{"stages", "message", false}, {"observe", "stages", true}, {"retry-elsewhere", "stages", true}, {"tolerate", "stages", true},
	} {
		if !isGiven(rule.flag) || isGiven(rule.required) {
			continue
		}
		err := exit.BadArgsf("--%s requires --%s", rule.flag, rule.required)
		if f.hasChosen || !rule.isInheritable {
			return err
		}
		f.withoutStages = cmp.Or[error](f.withoutStages, err)
	}
	if fs.Changed("tolerate") {
		if f.tolerance, err = publisher.ParseTolerance(f.tolerate); err != nil {
			return exit.BadArgsf("--%w", err)
		}
	}
	switch {
	case f.observe < 0:
		return exit.BadArgsf("--observe must not be negative")
	case !fs.Changed("message"):
		return nil
	case isGiven("stages"):
		f.stages, err = publisher.ParseStages(f.stageList, f.observe)
	}
	if err := cmp.Or(err, publisher.CheckMessage(f.message), release.CheckFolder(prefix)); err != nil {
		return exit.BadArgsf("the %w", err)
	}
	return nil
}

// checkSyntax rejects a new value that does not parse.
func (f releaseFlags) checkSyntax(malformed []plan.Malformed) error {
	if f.allowInvalid || len(malformed) == 0 {
		return nil
	}
	return &exit.Failure{
		Code: exit.InvalidInput,
		Err:  fmt.Errorf("the value of %s does not parse", folder.PrintableLine(malformed[0].Key)),
		Hint: "Nothing was changed. Correct it, or add --allow-invalid.",
	}
}

func releasesOf(s *cli.Session, prefix string) publisher.Folder {
	return publisher.Folder{Store: s.Store, Prefix: prefix, Timeout: s.Timeout}
}

// author returns the cluster's user or, without authentication, the local one.
func author(ctx context.Context, s *cli.Session) string {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if name := s.User(ctx); name != "" {
		return name
	}
	if local, err := user.Current(); err == nil {
		return local.Username
	}
	return ""
}

// publish publishes a release of the folder of a result. It returns the revision of the last write to the folder, or 0 if
// there was none. It does not explain a failed rollout: result.conclude does.
func publish(
	ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, p *printer.Printer, proposal publisher.Proposal, h hider, out *result,
) (int64, error) {
	if err := checkQuotas(s.Getter(ctx), proposal.Changes); err != nil {
		return 0, err
	}
	display := stageDisplay{cmd: cmd, p: p, bar: tty.NewProgress(cmd), program: a.Called, prefix: out.Folder}
	proposal.Author, proposal.Progress = author(ctx, s), display.show
	r, err := releasesOf(s, out.Folder).Publish(ctx, proposal)
	display.bar.Finish()
	if r.Interrupted != 0 {
		warnf(cmd, "the rollout of release %d was interrupted, and never reached the folder.", r.Interrupted)
	}
	if r.Saved != 0 {
		p.Linef("The earlier content was not in any release, and is saved as release %d.", r.Saved)
	}
	if errors.As(err, new(*publisher.UnfinishedError)) {
		out.Release = &r.Release
	}
	if err != nil {
		return 0, explainPublish(ctx, s, out.Folder, proposal.Changes, err)
	}
	out.Release, out.Rollout = &r.Release, display.last
	if display.last != nil {
		showTolerated(p, *display.last)
	}
	if r.PruneErr != nil {
		warnf(cmd, "old releases were not deleted: %v.", r.PruneErr)
	}
	if r.Unchanged {
		p.Linef("Release %d already has this content.", r.Release.Number)
		return 0, nil
	}
	if len(proposal.Changes) == 0 {
		p.Linef("Recorded the folder as release %d.", r.Release.Number)
		return 0, nil
	}
	out.Revision = r.Revision
	p.Linef("Release %d changed %s %s at revision %d.",
		r.Release.Number, printer.Plural(len(proposal.Changes), "key", "keys"), below(out.Folder), r.Revision)
	if r.Release.Previous != 0 {
		p.Linef("To undo this: %s%s", rollbackCommand(a.Called, out.Folder, r.Release.Previous), h.flag())
	}
	return r.Revision, nil
}

func rollbackCommand(program, prefix string, number int64) string {
	return fmt.Sprintf("%s release rollback %s %d", program, shell.Quote(prefix), number)
}

// unfinishedHint says how to repair a folder that contains a part of a release.
func unfinishedHint(program, prefix string, r release.Release) string {
	hint := "To complete it: " + rollbackCommand(program, prefix, r.Number)
	if r.Previous != 0 {
		hint += "\nTo undo it: " + rollbackCommand(program, prefix, r.Previous)
	}
	return hint
}

func explainPublish(ctx context.Context, s *cli.Session, prefix string, changes []plan.Change, err error) error {
	if retry, ok := errors.AsType[*publisher.RetryError](err); ok {
		return &exit.Failure{Code: exit.Error, Err: err, Hint: fmt.Sprintf(
			"Nothing was changed. To see what happened: {{program}} release show %s %d\n"+
				"Correct the changes, or repair that machine. To risk another machine, add --retry-elsewhere.",
			shell.Quote(prefix), retry.Release)}
	}
	if partial, ok := errors.AsType[*publisher.UnfinishedError](err); ok {
		return &exit.Failure{Code: exit.Error, Err: err, Hint: unfinishedHint("{{program}}", prefix, partial.Release)}
	}
	if kvstore.Is(err, rpctypes.ErrNoSpace) {
		f := explainNoSpace(ctx, s, changes, rpctypes.ErrNoSpace)
		f.Hint += "\nA release also needs space below " + folder.PrintableLine(release.Root+prefix) + "."
		return f
	}
	return err
}

// NumberCell formats a revision or the number of a release for a table. 0 means none.
func NumberCell(n int64) string {
	if n == 0 {
		return "-"
	}
	return strconv.FormatInt(n, 10)
}
