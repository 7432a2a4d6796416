package folders

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

// A hider keeps values out of a command's output. This file lists everything that a command prints and that can contain a value: the
// values themselves, and the texts of parsers, checks and machines, which quote them. No other code tests the flags.
type hider struct {
	on     bool
	forced bool // by --hide-values
}

// register adds the flag of a command whose purpose is to show values.
func (h *hider) register(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&h.forced, "hide-values", false, "show only the names of the keys that differ")
	cmd.PreRun = func(*cobra.Command, []string) { h.on = h.forced }
}

// registerForWrite adds the flags of a command that changes keys. Its output often ends up in the log of a pipeline, so it shows values
// only on a terminal, in a dry run, or on request.
func (h *hider) registerForWrite(cmd *cobra.Command, dryRun *bool) {
	cmd.Flags().BoolVar(&h.forced, "hide-values", false, "hide values also on a terminal, and with --dry-run")
	show := cmd.Flags().Bool("show-values", false, "show values even if the output is not a terminal")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		h.on = h.forced || !(*show || *dryRun || printer.IsTerminal(cmd.OutOrStdout()))
	}
}

// remedy returns how the user can see what is hidden.
func (h hider) remedy() string {
	if h.forced {
		return "replace --hide-values with --show-values"
	}
	return "add --show-values"
}

// values calls show, which prints values or adds them to a result, unless they are hidden.
func (h hider) values(show func()) (shown bool) {
	if !h.on {
		show()
	}
	return !h.on
}

// flag returns what a suggested command needs to hide values too.
func (h hider) flag() string {
	if h.forced {
		return " --hide-values"
	}
	return ""
}

// checkOutput returns where the output of a check goes, and what to add to the hint if it fails.
func (h hider) checkOutput(w io.Writer) (_ io.Writer, hint string) {
	if h.on {
		return io.Discard, " To see the output of the check, " + h.remedy() + "."
	}
	return w, ""
}

// quotation matches what the errors of parsers quote, but for single punctuation marks, which are syntax.
var quotation = regexp.MustCompile(`'[[:punct:]]'|("(?:[^"\\]|\\.)*"|U\+[0-9A-F]{4,}(?: '.')?|'[^']*')`)

// syntaxError removes the quotations from the error of a parser.
func (h hider) syntaxError(err error) error {
	if !h.on || err == nil {
		return err
	}
	text := quotation.ReplaceAllStringFunc(err.Error(), func(found string) string {
		if quotation.FindStringSubmatch(found)[1] == "" {
			return found
		}
		return "(hidden)"
	})
	if text == err.Error() {
		return err
	}
	return fmt.Errorf("%s; %s to see the text", text, h.remedy())
}

// failureReason returns why an earlier rollout has failed, or only on which machines.
func (h hider) failureReason(f *publisher.Failure) string {
	if h.on {
		return listMachines(f.Machines) + `: the error is hidden, and "release show" prints it`
	}
	return f.Reason
}

// commandFailure matches the part of an error of sync that precedes the output of its command.
var commandFailure = regexp.MustCompile(`^(?:` + HealthCheck + `|the (?:check|reload) of \S+) failed(?:: exit status \d+\b)?`)

// hideError replaces the error of a machine with the part that cannot quote a value.
func hideError(text *string) {
	switch kept := commandFailure.FindString(*text); kept {
	case *text:
	case "":
		*text = "(hidden)"
	default:
		*text = kept + ": (hidden)"
	}
}

// machineErrors removes the errors of machines from the result and the error of a command, before either is printed. It
// reports whether they are hidden.
func (h hider) machineErrors(r *result, err error) (hidden bool) {
	if !h.on {
		return false
	}
	for i := range r.Machines {
		hideError(&r.Machines[i].Error)
	}
	if failure, ok := errors.AsType[*machines.WaitError](err); ok {
		for i := range failure.Machines {
			hideError(&failure.Machines[i].Error)
		}
	}
	if failure, ok := errors.AsType[*publisher.RolloutError](err); ok {
		for i := range failure.Progress.Machines {
			if m := &failure.Progress.Machines[i]; m.HasReportedError() {
				hideError(&m.Error)
				if strings.HasPrefix(failure.Release.Reason, m.Machine+": ") {
					failure.Release.Reason = m.Machine + ": " + m.Error
				}
			}
		}
		for i := range failure.Recoveries {
			hideError(&failure.Recoveries[i].Error)
		}
	}
	return true
}
