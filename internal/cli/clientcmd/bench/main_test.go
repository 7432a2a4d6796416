//go:build process

package bench

import (
	"bytes"
	"context"
	"os"
	"testing"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/kv"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/lease"
)

func TestMain(m *testing.M) {
	os.Setenv("KVORUM_COMMAND_TIMEOUT", "1m") // for a busy machine
	m.Run()
}

// runCommand executes a command of this package, get, put or lease in this process.
func runCommand(args ...string) (code int, stdout, stderr string) {
	a := &cli.App{Called: "kvorum"}
	root := &cobra.Command{Use: a.Called, SilenceErrors: true, SilenceUsage: true}
	a.Register(root.PersistentFlags())
	root.AddCommand(Command(a), CheckCommand(a), kv.GetCommand(a), kv.PutCommand(a), lease.Command(a))
	var out, errs bytes.Buffer
	root.SetArgs(args)
	root.SetOut(&out)
	root.SetErr(&errs)
	code = cli.Run(context.Background(), root)
	return code, out.String(), errs.String()
}
