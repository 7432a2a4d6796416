package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
)

// checkImport implements "import --check".
func checkImport(cmd *cobra.Command, o etcdimport.Options, serverFlags []string) error {
	progress := tty.NewProgress(cmd)
	o.Progress = progress.Set
	check, withSettings := etcdimport.Check, cmd.ArgsLenAtDash() > 0
	if withSettings {
		fmt.Fprintln(cmd.ErrOrStderr(), "To compare their keys, the members read their databases one after the other. "+
			"Meanwhile, requests to that member wait.")
		check = func(ctx context.Context, o etcdimport.Options) (etcdimport.Checked, error) {
			return checkWithSettings(ctx, o, serverFlags, cmd.ErrOrStderr())
		}
	}
	c, err := check(cmd.Context(), o)
	progress.Finish()
	if err != nil {
		return err
	}
	cli.SetResult(cmd, cli.Object{
		"version": c.Version, "member": c.Member, "ready": len(c.Problems) == 0, "problems": cli.List(c.Problems),
		"needed_bytes": c.NeededBytes, "free_bytes": c.FreeBytes,
	})
	printChecked(cmd.OutOrStdout(), c)
	if !withSettings {
		if c.Running {
			fmt.Fprintln(cmd.OutOrStdout(), "etcd is running, so the keys in its database were not verified.")
		}
		fmt.Fprintln(cmd.ErrOrStderr(), `To also check the settings and compare the members, add "--" and the flags of etcd.`)
	}
	if len(c.Problems) > 0 {
		return errors.New("this member is not ready for the swap. " + strings.Join(c.Problems, " "))
	}
	fmt.Fprintln(cmd.OutOrStdout(), "This member is ready for the swap.")
	return nil
}

// checkWithSettings makes the checks of a server that is started under the name etcd with these flags.
func checkWithSettings(ctx context.Context, o etcdimport.Options, flags []string, warnings io.Writer) (etcdimport.Checked, error) {
	s, notes, err := config.Parse(flags, os.Environ(), "etcd")
	for _, note := range notes {
		if note.Level >= slog.LevelError {
			err = errors.Join(err, errors.New(note.Text))
		}
	}
	if err != nil {
		return etcdimport.Checked{}, err
	}
	if slices.ContainsFunc(s.Effective(), func(e config.Effective) bool { return e.Source == "file" }) {
		fmt.Fprintln(warnings, "With a configuration file, etcd ignores its flags and ETCD_* variables. The swap stops if they "+
			"change a setting, so remove them from the service. Debian's unit sets ETCD_NAME and ETCD_DATA_DIR: see \"systemctl cat etcd\".")
	}
	named, namedErr := os.Stat(s.DataDir)
	checked, err := os.Stat(o.From)
	sameDir := namedErr == nil && os.SameFile(named, checked)
	if err == nil && s.IsSet("data-dir") && !sameDir {
		return etcdimport.Checked{}, fmt.Errorf("%s is %s, not %s: correct one of them", s.Source("data-dir"), s.DataDir, o.From)
	}
	s.DataDir, s.WALDir = o.From, cmp.Or(o.WAL, s.WALDir)
	return server.CheckConversion(ctx, s, o.Progress)
}

func printChecked(w io.Writer, c etcdimport.Checked) {
	const mebibyte = 1 << 20
	fmt.Fprintf(w, "  etcd       version %s, member %s\n", c.Version, c.Member)
	fmt.Fprintf(w, "  cluster    voters: %d, learners: %d\n", c.Voters, c.Learners)
	fmt.Fprintf(w, "  database   %d MiB\n", c.DatabaseBytes/mebibyte)
	fmt.Fprintf(w, "  disk       needs up to %d MiB, has %d MiB\n\n", c.NeededBytes/mebibyte, c.FreeBytes/mebibyte)
	if c.V2Keys {
		fmt.Fprintln(w, "The v2 store has keys. With --enable-v2, they become visible in the v3 API too; otherwise they "+
			"are left out.")
	}
	if c.V2Authentication {
		fmt.Fprintln(w, "The v2 API has users of its own, which prevent a swap with --enable-v2.")
	}
	switch majority := c.Voters/2 + 1; {
	case c.Voters%2 == 0:
		fmt.Fprintf(w, "With an even number of voters, the cluster is unavailable from the swap of voter %d to that of "+
			"voter %d.\n", majority-1, majority)
	case c.Voters > 1:
		fmt.Fprintf(w, "kvorum takes over when %d voters are swapped. Until then, you can put etcd back.\n", majority)
	}
}
