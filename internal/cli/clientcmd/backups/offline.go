package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/coreos/go-semver/semver"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/version"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

// DefragCommand returns the command defrag of etcdutl.
func DefragCommand(defragment cli.Defragmenter) *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:     "defrag --data-dir DIR",
		Short:   "Defragment the data directory of a stopped server to free disk space",
		Args:    cobra.NoArgs,
		Example: "{{program}} defrag --data-dir /var/lib/kvorum",
		RunE:    func(cmd *cobra.Command, _ []string) error { return DefragmentOffline(cmd, defragment, dataDir) },
	}
	requireDirectory(cmd, &dataDir)
	return cmd
}

// DefragmentOffline implements "defrag --data-dir".
func DefragmentOffline(cmd *cobra.Command, defragment cli.Defragmenter, dataDir string) error {
	if err := defragment(cmd.Context(), dataDir); err != nil {
		return fmt.Errorf("defragment %s: %w", dataDir, err)
	}
	cli.SetResult(cmd, cli.Object{"data_dir": dataDir})
	fmt.Fprintf(cmd.ErrOrStderr(), "Defragmented %s\n", dataDir)
	return nil
}

func requireDirectory(cmd *cobra.Command, dataDir *string) {
	cmd.Flags().StringVar(dataDir, "data-dir", "", "data directory of a stopped server (required)")
	if err := cmd.MarkFlagRequired("data-dir"); err != nil {
		panic(err) // there is no such flag
	}
}

// MigrateCommand returns the command migrate.
func MigrateCommand(*cli.App) *cobra.Command {
	var dataDir, target string
	cmd := &cobra.Command{
		Use:   "migrate --data-dir DIR --target-version X.Y",
		Short: "Check whether a version of etcd's API can use a data directory",
		Args:  cobra.NoArgs,
		Long: `Check whether a version of etcd's API can use a data directory of kvorum. There is nothing
to migrate: the directory does not depend on that version, and only kvorum reads it. To move
to etcd, save a snapshot and restore it there.`,
		Example: "{{program}} migrate --data-dir /var/lib/kvorum --target-version 3.7",
		RunE: func(cmd *cobra.Command, _ []string) error {
			wanted, err := semver.NewVersion(target + ".0")
			if strings.Count(target, ".") != 1 || err != nil {
				return exit.BadArgsf("wrong target version format, expected \"X.Y\", got %q", target)
			}
			if wanted.LessThan(version.V3_5) {
				return exit.BadArgsf("target version %q not supported. Minimal \"3.5\"", target)
			}
			if _, err := os.Stat(filepath.Join(dataDir, "member", "snap", "db")); err == nil {
				return &exit.Failure{
					Code: exit.Error, Err: fmt.Errorf("%s is a data directory of etcd", dataDir),
					Hint: "Use etcd's own etcdutl, or import the data with \"kvorum import\".",
				}
			}
			if _, err := os.Stat(dataDir); err != nil {
				return err
			}
			if served := semver.New(version.Version); wanted.Major != served.Major || wanted.Minor != served.Minor {
				return &exit.Failure{
					Code: exit.Error, Err: fmt.Errorf("%s is a data directory of kvorum, which etcd %s cannot read", dataDir, target),
					Hint: "To move to etcd, save a snapshot and restore it there.",
				}
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "storage version up-to-date")
			return nil
		},
	}
	requireDirectory(cmd, &dataDir)
	cmd.Flags().StringVar(&target, "target-version", "", "version of etcd's API, such as 3.7 (required)")
	if err := cmd.MarkFlagRequired("target-version"); err != nil {
		panic(err) // there is no such flag
	}
	cmd.Flags().Bool("force", false, "accepted for compatibility; has no effect")
	return cmd
}
