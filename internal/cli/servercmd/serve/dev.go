package serve

import (
	"bufio"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/dev"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
)

// DevCommand returns the command dev.
func DevCommand(*cli.App) *cobra.Command {
	o := dev.Options{Program: program()}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local cluster for development and testing",
		Long: `Run a cluster in one process, for development and testing. Type "kill leader", "start 1"
and other commands to see how the cluster reacts. Ctrl-C stops everything.

Members listen for clients on 127.0.0.1:2379, 22379, 32379. Flags after "--" are
settings of "kvorum server" for each member.`,
		Example: `
kvorum dev
kvorum dev --nodes 3
kvorum dev --nodes 3 --port 3379 --data-dir ./cluster    # a second cluster, with persistent data
kvorum dev -- --quota-backend-bytes=64MiB`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); len(args) > 0 && dash != 0 {
				return fmt.Errorf("unexpected %q: settings of the members go after --, as in kvorum dev -- --quota-backend-bytes=64MiB", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			grpclog.SetLoggerV2(tuning.NewGRPCLog(slog.New(slog.DiscardHandler)))
			tuning.PrepareProcess(cmd.Context())
			o.Settings, o.Out, o.Commands = args, os.Stdout, typed()
			return dev.Run(cmd.Context(), o)
		},
	}
	cmd.Flags().IntVar(&o.Nodes, "nodes", 1, "number of members, 1 to 9")
	cmd.Flags().IntVar(&o.Port, "port", dev.DefaultPort, "client port of the first member; the others use this port + 20000, + 30000, + 30100 ...")
	cmd.Flags().StringVar(&o.DataDir, "data-dir", "", "directory for the data (default: a temporary one, removed on exit)")
	return cmd
}

// program returns the command that runs this program.
func program() string {
	if fromSource := filepath.Base(filepath.Dir(os.Args[0])) == "exe" && strings.Contains(os.Args[0], "go-build"); fromSource {
		return "go run ./cmd/kvorum"
	}
	return os.Args[0]
}

// typed returns the lines of standard input. Its goroutine ends with the process, since
// a read from a terminal cannot be canceled.
func typed() <-chan string {
	local.ReadInBackground()
	lines := make(chan string)
	go func() {
		defer close(lines)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			lines <- in.Text()
		}
	}()
	return lines
}
