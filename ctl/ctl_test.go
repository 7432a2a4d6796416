package ctl

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/test/compat/process"
)

// timeoutVariable is set to a long timeout by default, for tests on a busy
// machine.
const timeoutVariable = "KVORUM_COMMAND_TIMEOUT"

// TestMain lets scripts run the test binary as kvorum, etcdctl and etcdutl.
func TestMain(m *testing.M) {
	main := func() {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
		defer stop()
		called := filepath.Base(os.Args[0])
		if called == Etcdctl && WantsV2() {
			os.Exit(Run(ctx, NewV2()))
		}
		os.Exit(Run(ctx, New(called)))
	}
	testscript.Main(longTimeoutTests{m}, map[string]func(){"kvorum": main, Etcdctl: main, Etcdutl: main})
}

// longTimeoutTests sets the timeout for the tests, but not for the commands that this binary plays.
type longTimeoutTests struct{ *testing.M }

func (c longTimeoutTests) Run() int {
	os.Setenv(timeoutVariable, "1m")
	return c.M.Run()
}

// TestScripts runs each script in testdata with a new server, whose address is
// in the environment.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(env *testscript.Env) error {
			server := process.Start(env.T().(testing.TB), process.Options{Flags: []string{"--bcrypt-cost=4"}})
			env.Setenv("KVORUM_ENDPOINTS", server.ClientAddr)
			env.Setenv("ADDR", server.ClientAddr)
			env.Setenv(timeoutVariable, os.Getenv(timeoutVariable))
			return nil
		},
	})
}

// TestOffline runs the scripts that need no server.
func TestOffline(t *testing.T) {
	testscript.Run(t, testscript.Params{Dir: "testdata/offline"})
}

func TestHelp_HasSummaryAndExample(t *testing.T) {
	for _, called := range []string{"kvorum", Etcdctl, Etcdutl} {
		root := New(called)
		for _, cmd := range root.Commands() {
			if cmd.Name() == "options" || cmd.Name() == "help" {
				continue
			}
			if cmd.Short == "" {
				t.Errorf("%s has no short help", cmd.CommandPath())
			}
			if !strings.Contains(cmd.Example, called+" ") {
				t.Errorf("%s has no example", cmd.CommandPath())
			}
			if strings.Contains(cmd.Example+cmd.Long, cli.Program) {
				t.Errorf("%s contains the placeholder for the name of the program", cmd.CommandPath())
			}
		}
	}
}
