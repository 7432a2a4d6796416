// Package cli is the framework of all commands. It has one way to do each of these:
//
//	list a command   an Entry, passed to App.Add
//	connect          App.Connect, which passes a Session
//	print            App.Print with a printer.Output, whose tables escape their cells
//	print as it goes Narrated, with SetResult for -w json
//	accept "list"    App.Listing
//	read a duration  any flag of the type duration; App.Add extends its syntax
//	confirm          App.Confirm, or a Confirmation
//	fail             return an error; an exit.Failure chooses its exit code and hint
//	use server code  a field of Hooks, which the program sets
//
// Commands are ordinary cobra commands. No code changes a command that it has looked up by name.
package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
)

// App holds what the commands of one root share.
type App struct {
	Called  string   // the name of the program in help texts
	Trusted []string // files with CA certificates
	Globals
	Hooks Hooks

	localCAs func() []string // calls Hooks.LocalCAs at most once; ClientConfig sets it for its endpoints
	listed   []listed        // the top-level commands, in the order of App.Add
}

// appCarrier is the value of the flag --debug. It also links a root to its App, because a cobra command has no field
// for its owner's data.
type appCarrier struct {
	pflag.Value
	app *App
}

// NewRoot returns a root command with the global flags and the help of the program, and without subcommands.
func (a *App) NewRoot() *cobra.Command {
	root := &cobra.Command{
		Use:               a.Called,
		SilenceErrors:     true, // Run prints them
		SilenceUsage:      true,
		Args:              cobra.ArbitraryArgs, // RunE reports unknown commands
		RunE:              ShowSubcommands,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	// etcdctl accepts abbreviated commands: "etcdctl comp 5".
	cobra.EnablePrefixMatching = a.Called == Etcdctl
	root.SetFlagErrorFunc(flagFailure)

	flags := root.PersistentFlags()
	a.Register(flags)
	flags.VisitAll(func(f *pflag.Flag) { f.Hidden = true }) // the command options lists them
	debug := flags.Lookup("debug")
	debug.Value = appCarrier{debug.Value, a}

	if a.place() == InKvorum {
		extendDurations(root)
	}
	a.setHelp(root)
	return root
}

// Of returns the App of a root that NewRoot has returned.
func Of(root *cobra.Command) *App {
	if f := root.PersistentFlags().Lookup("debug"); f != nil {
		if carrier, ok := f.Value.(appCarrier); ok {
			return carrier.app
		}
	}
	panic(fmt.Sprintf("ctl: %s is not a root that New has returned", root.Name()))
}

// Diagnostics returns the standard error of a long-running command, which keeps working if the reader blocks or exits.
func Diagnostics(cmd *cobra.Command) io.Writer {
	return printer.GuardBefore(logging.Buffered(cmd.ErrOrStderr()), cmd.ErrOrStderr())
}

// BufferError makes Run print the error of this process as a diagnostic, as it does after the first log line. An agent
// that can fail before that line calls it, so that its exit code does not depend on which comes first.
func BufferError() { logging.Stderr.Use() }

// Logf writes a line with the time to the standard error of a long-running command.
func Logf(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintf(Diagnostics(cmd), "%s %s\n", time.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}
