package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// extendDurations lets the flags for durations of a command and its subcommands accept all that timeparse.ParseDuration does.
// Commands therefore declare ordinary flags, and none can be forgotten.
func extendDurations(cmd *cobra.Command) {
	extend := func(f *pflag.Flag) {
		if _, inSeconds := f.Value.(*seconds); !inSeconds && f.Value.Type() != "duration" {
			return
		}
		f.Value = anyDuration{f.Value}
		if f.DefValue == "0s" {
			f.DefValue = "0" // the help omits only this spelling for a type that pflag does not know
		}
	}
	cmd.Flags().VisitAll(extend)
	cmd.PersistentFlags().VisitAll(extend)
	for _, sub := range cmd.Commands() {
		extendDurations(sub)
	}
}

// anyDuration is a flag that accepts further spellings. Those that the flag itself accepts keep their meaning.
type anyDuration struct{ pflag.Value }

func (f anyDuration) Set(text string) error {
	err := f.Value.Set(text)
	if err == nil {
		return nil
	}
	if d, invalid := timeparse.ParseDuration(text); invalid == nil {
		return f.Value.Set(d.String())
	}
	if strings.HasPrefix(err.Error(), "time: ") { // Go's error names no remedy
		return errors.New("must be " + timeparse.DurationHelp)
	}
	return err
}
