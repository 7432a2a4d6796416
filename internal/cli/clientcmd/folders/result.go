package folders

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A result is what apply or release rollback has done. It is their output with -w json.
type result struct {
	Folder   string   `json:"folder"`
	DryRun   bool     `json:"dry_run"`
	Changes  int      `json:"changes"`  // planned
	LeftOut  []string `json:"left_out"` // the subfolders with releases of their own
	Revision int64    `json:"revision"` // of the last write, or 0

	Release    *release.Release     `json:"release"`
	Rollout    *publisher.Progress  `json:"rollout"`    // with --stages: its last state
	Recoveries []publisher.Recovery `json:"recoveries"` // after a rollout has failed
	Machines   []awaitedMachine     `json:"machines"`   // with --wait

	Stages []publisher.StagePlan `json:"stages,omitempty"` // with --stages and --dry-run
}

// An awaitedMachine is a report for which --wait has waited.
type awaitedMachine struct {
	machines.Machine
	Outcome machines.Outcome `json:"outcome"`
}

func withOutcomes(awaited []machines.Machine) []awaitedMachine {
	all := []awaitedMachine{}
	for _, m := range awaited {
		all = append(all, awaitedMachine{m, m.Outcome()})
	}
	return all
}

func newResult(prefix string, dryRun bool) *result {
	return &result{Folder: prefix, DryRun: dryRun, LeftOut: []string{}, Recoveries: []publisher.Recovery{}, Machines: []awaitedMachine{}}
}

// planned records a plan, and names the subfolders that it leaves out. From then on, the command has a result.
func (r *result) planned(cmd *cobra.Command, p *printer.Printer, changes []plan.Change, leftOut release.Subfolders) {
	cli.SetResult(cmd, r)
	r.Changes = len(changes)
	for _, name := range leftOut {
		r.LeftOut = append(r.LeftOut, r.Folder+name)
	}
	if len(leftOut) > 0 {
		p.Linef("Left out, with releases of their own: %s", listNames(r.LeftOut))
	}
	merged := 0
	for _, c := range changes {
		if leftOut.Contain(c.Key[len(r.Folder):]) {
			merged++
		}
	}
	if merged > 0 {
		p.Linef("This release still changes %s there, which those subfolders will show as drift.", printer.Plural(merged, "key", "keys"))
	}
}

// conclude adds what the machines have reported, and returns the error of the command. Every text of a machine passes
// through it, and is hidden here.
func (r *result) conclude(ctx context.Context, cmd *cobra.Command, h hider, awaited []machines.Machine, err error) error {
	r.Machines = withOutcomes(awaited)
	slowStart := healthHint(err) // before the texts are hidden
	hidden := h.machineErrors(r, err)
	if failure, ok := errors.AsType[*machines.WaitError](err); ok {
		hint := slowStart + drainHint(failure.Machines)
		if hidden {
			hint = "To see the errors of machines: {{program}} machines" + hint
		}
		return &exit.Failure{Code: exit.Error, Err: failure, Hint: strings.TrimSpace(hint)}
	}
	failed, ok := errors.AsType[*publisher.RolloutError](err)
	if !ok {
		return err
	}
	r.Release, r.Rollout, r.Recoveries = &failed.Release, &failed.Progress, cli.List(failed.Recoveries)
	p := printer.New(cmd.OutOrStdout())
	showMachines(p, failed.Progress)
	showRecoveries(p, failed.Recoveries)
	_ = p.Flush() // the command fails in any case
	f := &exit.Failure{Code: exit.Error, Err: failed, Hint: "The folder is unchanged."}
	if hidden {
		f.Hint += fmt.Sprintf(" To see the reason: {{program}} release show %s %d", shell.Quote(r.Folder), failed.Release.Number)
	}
	f.Hint += absenceHint(failed.Progress) + slowStart
	if ctx.Err() != nil {
		f.Code = exit.Interrupted
	}
	return f
}

// HealthCheck is the name of the command of sync --health in errors.
const HealthCheck = "the health check"

// healthHint returns the advice for an error that quotes a failure of sync --health, or "".
func healthHint(err error) string {
	if err == nil || !strings.Contains(err.Error(), HealthCheck+" failed: ") {
		return ""
	}
	if failed, ok := errors.AsType[*publisher.RolloutError](err); ok {
		if p := failed.Progress; p.ObservedUntil != nil || p.AwaitsApproval { // the service had started
			return ""
		}
	}
	return "\nIf the service only starts slowly, give it time with sync --health-wait."
}

// drainHint returns the advice for the first silent machine that a wait has missed, or "".
func drainHint(missed []machines.Machine) string {
	for _, m := range missed {
		if m.Status == machines.Silent {
			return "\nTo stop waiting for a machine that is gone: {{program}} drain " + shell.Quote(machines.Service+"/"+printer.Cell(m.ID))
		}
	}
	return ""
}

// showRecoveries prints which machines work again after a rollout has failed.
func showRecoveries(p *printer.Printer, all []publisher.Recovery) {
	names := map[publisher.RecoveryState][]string{}
	for _, r := range all {
		names[r.State] = append(names[r.State], r.Machine)
	}
	hasTrouble := func(name string) bool {
		return slices.Contains(names[publisher.NotRecovered], name) || slices.Contains(names[publisher.Unconfirmed], name)
	}
	if recovered := slices.DeleteFunc(names[publisher.Recovered], hasTrouble); len(recovered) > 0 {
		p.Linef("Recovered: %s", listMachines(recovered))
	}
	failed := slices.DeleteFunc(slices.Clone(all), func(r publisher.Recovery) bool { return r.State != publisher.NotRecovered })
	for _, r := range failed[:min(len(failed), machineRowsMax)] {
		p.Linef("Not recovered: %s", services.Line(fmt.Sprintf("%s, %s: %s", r.Machine, r.Target, r.Error)))
	}
	if more := len(failed) - machineRowsMax; more > 0 {
		p.Linef("Not recovered: %d more", more)
	}
	if unconfirmed := names[publisher.Unconfirmed]; len(unconfirmed) > 0 {
		p.Linef("Recovery not confirmed: %s", listMachines(unconfirmed))
	}
}

// WarnOfSharedNames warns that several processes use some names of machines.
func WarnOfSharedNames(cmd *cobra.Command, names []string) {
	if len(names) > 0 {
		warnf(cmd, "several processes report as %s, and only one of them is seen. Give each its own name, as with sync --machine.",
			listMachines(names))
	}
}

// SharedNames returns the names that several processes use.
func SharedNames(all []machines.Machine) (names []string) {
	for _, m := range all {
		if m.Shared {
			names = append(names, m.Machine)
		}
	}
	return names
}

// listNames returns "a, b, c", with each name once.
func listNames(names []string) string {
	return folder.PrintableLine(strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", "))
}
