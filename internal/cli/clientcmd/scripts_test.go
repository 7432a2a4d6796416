//go:build process

package clientcmd

import (
	"os"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestScripts runs each script in testdata with a new server, whose address is
// in the environment.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(env *testscript.Env) error {
			server := process.Start(env.T().(testing.TB), process.Options{Flags: []string{"--bcrypt-cost=4"}})
			env.Vars = testenv.MinimalEnviron(env.Vars...)
			env.Setenv("KVORUM_ENDPOINTS", server.ClientAddr)
			env.Setenv("ADDR", server.ClientAddr)
			env.Setenv(timeoutVariable, os.Getenv(timeoutVariable))
			return nil
		},
	})
}

// TestOffline runs the scripts that need no server.
func TestOffline(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir: "testdata/offline",
		Setup: func(env *testscript.Env) error {
			env.Vars = testenv.MinimalEnviron(env.Vars...)
			env.Setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:1") // a server of this machine may use the default
			return nil
		},
	})
}
