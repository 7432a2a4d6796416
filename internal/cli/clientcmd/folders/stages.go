package folders

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// The limits of the machines in a table and in a line of text. -w json has all.
const machineRowsMax, machineNamesMax = 100, 20

// A stageDisplay prints a line for each stage, and shows a progress bar on a terminal.
type stageDisplay struct {
	cmd             *cobra.Command
	p               *printer.Printer
	bar             *tty.Progress
	program, prefix string

	printed int // the last stage whose line was printed
	asked   int // the last stage for which an approval was requested
	last    *publisher.Progress
}

func (d *stageDisplay) show(progress publisher.Progress) {
	if d.last == nil {
		WarnOfSharedNames(d.cmd, progress.SharedNames())
	}
	d.last = &progress
	switch applied, selected := progress.Count(); {
	case progress.Stage != d.printed && !progress.Observing:
		d.bar.Set(stageTitle(progress), int64(applied), int64(selected))
		return
	case progress.Stage != d.printed:
		d.bar.Finish()
		d.printed = progress.Stage
		d.p.Linef("%s: applied by %d of %s; observing.",
			stageTitle(progress), applied, printer.Plural(len(progress.Machines), "machine", "machines"))
	case progress.Stage != d.asked && progress.AwaitsApproval:
		d.asked = progress.Stage
		showNextStep(d.p, progress, d.program, d.prefix)
	}
	_ = d.p.Flush() // Finish reports a failed write
}

func stageTitle(p publisher.Progress) string {
	return fmt.Sprintf("Release %d, stage %d of %d", p.Release, p.Stage, len(p.Stages))
}

// showNextStep prints what a stage that is being observed waits for.
func showNextStep(p *printer.Printer, progress publisher.Progress, program, prefix string) {
	if progress.AwaitsApproval {
		var selected []string
		for _, m := range progress.Machines {
			if m.Selected {
				selected = append(selected, m.Machine)
			}
		}
		p.Linef("Waiting for approval. Check %s, and then run: %s release approve %s %d",
			listMachines(selected), program, shell.Quote(prefix), progress.Release)
	} else if progress.ObservedUntil != nil {
		p.Linef("Observed until %s.", printer.ShowTime(*progress.ObservedUntil))
	}
}

func showTolerated(p *printer.Printer, progress publisher.Progress) {
	if names := progress.Tolerated(); len(names) > 0 {
		p.Linef("Tolerated, after leaving or falling silent: %s", listMachines(names))
	}
}

// absenceHint returns the advice for a rollout that has failed only because machines have left, or "".
func absenceHint(progress publisher.Progress) string {
	switch {
	case !progress.FailsOnlyByAbsence():
		return ""
	case progress.Stage == 1:
		return "\nNo machine has reported an error. Those of the first stage must stay; --tolerate lets machines leave in later ones."
	}
	return "\nNo machine has reported an error. If machines come and go, add or raise --tolerate, as in --tolerate 5%."
}

// showMachines prints the outcome of a rollout for each machine. Of a large fleet, it prints the failed ones first.
func showMachines(p *printer.Printer, progress publisher.Progress) {
	shown := progress.Machines
	if len(shown) > machineRowsMax {
		byUrgency := func(a, b publisher.MachineState) int { return cmp.Compare(urgency(b), urgency(a)) }
		shown = slices.SortedStableFunc(slices.Values(shown), byUrgency)[:machineRowsMax]
	}
	var rows [][]string
	for _, m := range shown {
		selected := "no"
		if m.Selected {
			selected = "yes"
		}
		rows = append(rows, []string{
			printer.Cell(m.Machine), printer.Cell(m.Target), selected, string(m.Outcome), NumberCell(m.Release),
			printer.Cell(m.Error),
		})
	}
	p.Columns([]string{"machine", "target", "selected", "outcome", "release", "error"}, rows)
	if more := len(progress.Machines) - len(shown); more > 0 {
		p.Linef("%s not shown: -w json lists all.", printer.Plural(more, "more machine is", "more machines are"))
	}
	showTolerated(p, progress)
}

func urgency(m publisher.MachineState) int {
	switch {
	case m.HasFailed():
		return 2
	case m.Selected:
		return 1
	}
	return 0
}

// listMachines is listNames with a limit.
func listMachines(names []string) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if more := len(names) - machineNamesMax; more > 0 {
		return fmt.Sprintf("%s and %d more", listNames(names[:machineNamesMax]), more)
	}
	return listNames(names)
}

// previewStages prints the machines of each stage. It only warns, because a dry run needs no grant on the reports, and
// may run before the machines exist.
func (r *result) previewStages(ctx context.Context, cmd *cobra.Command, s *cli.Session, p *printer.Printer, proposal publisher.Proposal) {
	if len(proposal.Stages) == 0 {
		return
	}
	plans, err := releasesOf(s, r.Folder).Preview(ctx, proposal)
	if cli.IsDenial(err) {
		warnf(cmd, "showing the machines of the stages requires grants on --reports and --releases %s.", shell.Quote(r.Folder))
		return
	} else if err != nil {
		warnf(cmd, "the machines of the stages could not be read: %v.", err)
		return
	}
	r.Stages = plans
	for i, one := range plans {
		p.Linef("Stage %d (%s) adds %s.", i+1, one.Stage, cmp.Or(listMachines(one.Machines), "no machine"))
		_ = p.Flush() // a warning may follow; Finish reports a failed write
		if one.Err != nil {
			warnf(cmd, "the rollout would be rejected: %v.", one.Err)
		} else if len(one.Machines) == 0 {
			warnf(cmd, "stage %d would only observe the machines of the earlier stages again.", i+1)
		}
	}
	p.Linef("After the last stage, all other machines and readers follow at once.")
}
