package folders

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// defaultWait is the limit of --wait without a duration.
const defaultWait = time.Minute

// waitFlag is the flag --wait, whose duration is optional.
type waitFlag struct {
	limit time.Duration // 0: do not wait
	flags *pflag.FlagSet
	next  int // the index of the argument that follows the flag

	excused []string           // set by the change: the machines that its rollout has tolerated
	awaited []machines.Machine // set by around
}

func (w *waitFlag) Type() string { return "duration" }

func (w *waitFlag) String() string {
	if w.limit == 0 {
		return "0" // the help omits this default
	}
	return w.limit.String()
}

func (w *waitFlag) Set(text string) (err error) {
	w.next = w.flags.NArg()
	w.limit, err = time.ParseDuration(text)
	return err
}

// register adds the flag to a command whose Args and RunE are set. The parser takes the duration in "--wait 30s" for
// an argument, so it is taken back, provided that a number of required arguments remains.
func (w *waitFlag) register(cmd *cobra.Command, required int) {
	w.flags = cmd.Flags()
	w.flags.Var(w, "wait", "fail unless all machines that report on this folder apply the change in time")
	w.flags.Lookup("wait").NoOptDefVal = "1m"
	check, run := cmd.Args, cmd.RunE
	split := func(args []string) (rest []string, limit time.Duration) {
		parse := time.ParseDuration
		if check(cmd, args) != nil { // otherwise 30 or 1d is the name of a folder
			parse = timeparse.ParseDuration
		}
		if w.limit == defaultWait && len(args) > max(required, w.next) {
			if limit, err := parse(args[w.next]); err == nil {
				return slices.Concat(args[:w.next], args[w.next+1:]), limit
			}
		}
		return args, w.limit
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		args, _ = split(args)
		return check(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		args, w.limit = split(args)
		if w.limit < 0 {
			return exit.BadArgsf("--wait must be a positive duration, as in --wait=5m")
		}
		return run(cmd, args)
	}
}

func (w *waitFlag) needs(prefix string) []rights.Need {
	if w.limit == 0 {
		return nil
	}
	return []rights.Need{rights.Read(rights.Reports(FolderPrefix(prefix)))}
}

// around makes a change, which returns the revision of its last write, and then waits for the machines.
func (w *waitFlag) around(
	ctx context.Context, cmd *cobra.Command, s *cli.Session, prefix string, change func() (int64, error),
) error {
	if w.limit != 0 {
		if err := checkReports(ctx, s, prefix); err != nil {
			return err
		}
	}
	revision, err := change()
	if err != nil || w.limit == 0 {
		return err
	}
	w.awaited, err = awaitMachines(ctx, cmd, s, machines.Change{Prefix: prefix, Revision: revision, Limit: w.limit, Excused: w.excused})
	return err
}

// checkReports returns an error if the user may not read the reports that awaitMachines needs.
func checkReports(ctx context.Context, s *cli.Session, prefix string) error {
	err := s.MachinesFor(prefix).CheckAccess(ctx, prefix)
	if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return reportsDenied("Nothing was changed.")
	}
	return clientv3.ContextError(ctx, err)
}

func reportsDenied(outcome string) error {
	return &exit.Failure{
		Code: exit.Permission, Err: rpctypes.ErrPermissionDenied,
		Hint: outcome + " --wait needs permission to read the reports of sync.",
	}
}

// awaitMachines waits until the machines that follow a folder have applied a revision, or its current state if the
// revision is 0. It returns their reports, also with an error.
func awaitMachines(ctx context.Context, cmd *cobra.Command, s *cli.Session, change machines.Change) ([]machines.Machine, error) {
	progress := tty.NewProgress(cmd)
	change.Progress = func(done, total int) { progress.Set("Waiting for machines", int64(done), int64(total)) }
	all, err := s.MachinesFor(change.Prefix).Wait(ctx, change)
	progress.Finish()
	WarnOfSharedNames(cmd, SharedNames(all))
	if errors.As(err, new(*machines.WaitError)) {
		return all, &exit.Failure{Code: exit.Error, Err: err}
	} else if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return all, reportsDenied("The change is applied.")
	} else if err != nil {
		return all, clientv3.ContextError(ctx, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Confirmed by %s.\n", printer.Plural(len(all), "machine report", "machine reports"))
	return all, nil
}
