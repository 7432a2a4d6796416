package ctl

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/v2"
	"github.com/kvorum/kvorum/internal/base/when"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

// The names of the programs that the commands imitate. Etcdutl has only the commands that work on files.
const (
	Etcdctl = cli.Etcdctl
	Etcdutl = cli.Etcdutl
)

// NewV2 returns the root command of etcdctl for the v2 API. trusted has the same meaning as for New.
func NewV2(trusted ...string) *cobra.Command { return v2.New(trusted...) }

// WantsV2 reports whether the environment selects the commands of the v2 API.
func WantsV2() bool { return v2.Wanted() }

// RestoreOptions are the flags of "snapshot restore".
type RestoreOptions = cli.RestoreOptions

// AddRestore adds "snapshot restore" to a root that New has returned. The caller provides restore because it needs
// packages of the server, which this package must not import.
func AddRestore(root *cobra.Command, restore func(context.Context, RestoreOptions) error) {
	cli.Of(root).Hooks.Restore.Set(cli.Restorer{Restore: restore})
}

// TrialOptions are the options of a trial restore.
type TrialOptions = cli.TrialOptions

// Trial is the result of a successful trial restore.
type Trial = cli.Trial

// AddTrialRestore adds the flags --restore and --compare to "backup verify".
func AddTrialRestore(root *cobra.Command, restore func(context.Context, TrialOptions) (Trial, error)) {
	cli.Of(root).Hooks.TrialRestore.Set(restore)
}

// AddDefragment lets "defrag --data-dir" defragment the data directory of a stopped server.
func AddDefragment(root *cobra.Command, defragment func(ctx context.Context, dataDir string) error) {
	cli.Of(root).Hooks.Defragment.Set(defragment)
}

// SetDataDirs sets which data directories the doctor examines if the user names none.
func SetDataDirs(root *cobra.Command, dirs []string) { cli.Of(root).Hooks.DataDirs = dirs }

// ParseTime parses an absolute time, or one relative to now, as the flags of the commands accept it.
func ParseTime(text string, now time.Time) (time.Time, error) { return when.ParseTime(text, now) }

// Progress shows the progress of a command with several steps, each with its own bar.
type Progress = tty.Progress

// NewProgress returns a Progress for a command.
func NewProgress(cmd *cobra.Command) *Progress { return tty.NewProgress(cmd) }
