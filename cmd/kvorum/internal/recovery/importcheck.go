package recovery

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/server/etcdimport"
)

// checkImport implements "import --check".
func checkImport(cmd *cobra.Command, o etcdimport.Options) error {
	progress := tty.NewProgress(cmd)
	o.Progress = progress.Set
	c, err := etcdimport.Check(cmd.Context(), o)
	progress.Finish()
	if err != nil {
		return err
	}
	printChecked(cmd.OutOrStdout(), c)
	if len(c.Problems) > 0 {
		return errors.New("this member is not ready for the swap. " + strings.Join(c.Problems, " "))
	}
	fmt.Fprintln(cmd.OutOrStdout(), "This member is ready for the swap.")
	return nil
}

func printChecked(w io.Writer, c etcdimport.Checked) {
	const mebibyte = 1 << 20
	fmt.Fprintf(w, "  etcd       version %s, member %s\n", c.Version, c.Member)
	fmt.Fprintf(w, "  cluster    voters: %d, learners: %d\n", c.Voters, c.Learners)
	fmt.Fprintf(w, "  database   %d MiB\n", c.DatabaseBytes/mebibyte)
	fmt.Fprintf(w, "  disk       needs up to %d MiB, has %d MiB\n\n", c.NeededBytes/mebibyte, c.FreeBytes/mebibyte)
	if c.Running {
		fmt.Fprintln(w, "etcd is running, so the keys in its database were not verified.")
	}
	switch majority := c.Voters/2 + 1; {
	case c.Voters%2 == 0:
		fmt.Fprintf(w, "With an even number of voters, the cluster is unavailable from the swap of voter %d to that of "+
			"voter %d.\n", majority-1, majority)
	case c.Voters > 1:
		fmt.Fprintf(w, "kvorum takes over when %d voters are swapped. Until then, you can put etcd back.\n", majority)
	}
}
