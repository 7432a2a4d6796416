package serve

import (
	"context"
	"os"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/config"
)

// WitnessCommand returns the command witness.
func WitnessCommand(*cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "witness --join HOST:PORT [flags of the server]",
		Short: "Run a witness: a tie-breaker for two members that stores no keys",
		Long: `Run a witness: a member that votes, but stores no keys and serves no clients. With two
members and a witness, any one of the three machines may fail. A small one is enough:
less than 70 MB of memory, and 300 MB on disk.

It joins a running cluster, like any member: "kvorum join-token" prints the token. It
takes the flags and variables of "kvorum server" that apply to a member without
clients; --name is "witness" by default.`,
		Example:            `KVORUM_JOIN_TOKEN=TOKEN kvorum witness --join 10.0.0.1:2380`,
		DisableFlagParsing: true,
		ValidArgsFunction:  CompleteServerFlags,
		Run: func(cmd *cobra.Command, args []string) {
			p := process{called: "kvorum", command: "kvorum witness", parse: config.ParseWitness, help: cmd.Help, prepare: limitWitness, ready: tuning.ReleaseProgram}
			os.Exit(p.serve(args))
		},
	}
}

// limitWitness makes new files private, and keeps the heap small unless the user has set GOGC. It sets no memory
// limit, because the collector would run continuously once the live heap reached it.
func limitWitness(context.Context) {
	local.KeepFilesPrivate()
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
}
