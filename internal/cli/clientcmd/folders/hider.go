package folders

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

// A hider is the flag --hide-values. This file lists everything that a command prints and that can contain a value: the
// values themselves, and the texts of parsers, checks and machines, which quote them. No other code tests the flag.
type hider struct{ on bool }

func (h *hider) register(fs *pflag.FlagSet) {
	fs.BoolVar(&h.on, "hide-values", false, "show only the names of the keys that differ, as for a CI log")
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
	if h.on {
		return " --hide-values"
	}
	return ""
}

// checkOutput returns where the output of a check goes, and what to add to the hint if it fails.
func (h hider) checkOutput(w io.Writer) (_ io.Writer, hint string) {
	if h.on {
		return io.Discard, " Omit --hide-values to see the output of the check."
	}
	return w, ""
}

var lineNumber = regexp.MustCompile(`^(?:not YAML: )?(line \d+)`)

// syntaxError replaces the error of a parser with one that names only its line.
func (h hider) syntaxError(err error) error {
	if !h.on || err == nil || errors.As(err, new(*os.PathError)) {
		return err
	}
	place := "the text"
	if found := lineNumber.FindStringSubmatch(err.Error()); found != nil {
		place = found[1]
	}
	return fmt.Errorf("%s is not valid; omit --hide-values to see the cause", place)
}

// failureReason returns why an earlier rollout has failed, or only on which machines.
func (h hider) failureReason(f *publisher.Failure) string {
	if h.on {
		return listMachines(f.Machines) + `: the error is hidden, and "release show" prints it`
	}
	return f.Reason
}

// machineErrors removes the errors of machines from the result and the error of a command, before either is printed. It
// reports whether they are hidden.
func (h hider) machineErrors(r *result, err error) (hidden bool) {
	if !h.on {
		return false
	}
	hide := func(text *string) {
		if *text != "" {
			*text = "(hidden)"
		}
	}
	for i := range r.Machines {
		hide(&r.Machines[i].Error)
	}
	if failure, ok := errors.AsType[*machines.WaitError](err); ok {
		for i := range failure.Machines {
			hide(&failure.Machines[i].Error)
		}
	}
	if failure, ok := errors.AsType[*publisher.RolloutError](err); ok {
		if failure.Release.Status != release.Aborted { // that reason names only a user
			failure.Release.Reason = "the reason is hidden"
		}
		for i := range failure.Progress.Machines {
			hide(&failure.Progress.Machines[i].Error)
		}
		for i := range failure.Recoveries {
			hide(&failure.Recoveries[i].Error)
		}
	}
	return true
}
