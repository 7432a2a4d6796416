package clientcmd

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/kvorum/kvorum/internal/cli"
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

// timeout is generous, for a busy machine.
const timeout = 2 * time.Minute
