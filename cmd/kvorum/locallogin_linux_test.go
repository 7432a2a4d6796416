//go:build process

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestLocalLogin_IsOnlyForCommandsWithoutAUser(t *testing.T) {
	t.Parallel()
	dir, plain, secure := t.TempDir(), port.Free(t), "https://"+port.Free(t)
	term := terminal{t, dir, testenv.MinimalEnviron("PATH="+filepath.Dir(process.Binary(t))+":"+os.Getenv("PATH"), "HOME="+dir,
		"KVORUM_COMMAND_TIMEOUT=1m", "KVORUM_DIAL_TIMEOUT=1m", "KVORUM_ENDPOINTS="+plain)}
	server := exec.Command(process.Binary(t), "server", "--host=127.0.0.1", "--data-dir=data", "--bcrypt-cost=4",
		"--listen-peer-urls=https://"+port.Free(t), "--listen-client-urls=http://"+plain+","+secure, "--advertise-client-urls="+secure)
	server.Dir, server.Env = dir, term.env
	launch.Start(t, server)

	term.run(`kvorum put a 1`) // without waiting for the server
	term.run(`KVORUM_USER=root:$(cat data/initial-root-password) kvorum user add ann:secret`)
	term.run(`echo other | kvorum user passwd root --interactive=false`)
	term.run(`kvorum status --exit-code && kvorum ls && kvorum endpoint status --cluster`)
	if out := term.run(`kvorum history a`); !strings.Contains(out, "root") {
		t.Errorf("the history does not name root:\n%s", out)
	}
	for line, want := range map[string]string{
		`kvorum --user ann:secret get a`:                              "permission denied",
		`kvorum --cacert data/tls/ca.crt get a --endpoints ` + secure: "initial-root-password",
		`kvorum lock name true`:                                       "user name is empty",
		`kvorum sync / out --once`:                                    "user name is empty",
		`ln -s "$(command -v kvorum)" etcdctl && ./etcdctl get a`:     "user name is empty",
	} {
		if _, err := term.try(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
