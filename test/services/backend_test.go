//go:build process && unix

package services

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// backendEnv makes the test binary an HTTP server on the address that it contains. The server exits at once on
// SIGTERM, without finishing its requests.
const backendEnv = "TEST_BACKEND"

func TestMain(m *testing.M) {
	if addr := os.Getenv(backendEnv); addr != "" {
		panic(http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, os.Getpid())
		})))
	}
	m.Run()
}

// register runs a backend under "kvorum register web", and returns its address.
func register(n cluster.User, id string, flags ...string) (p *cluster.Command, addr string) {
	addr = port.Free(n.T())
	self, err := os.Executable()
	must(n.T(), err)
	return n.Start("", slices.Concat([]string{"register", "web", addr, "--id=" + id, "--check=http://" + addr + "/"},
		flags, []string{"--", "env", backendEnv + "=" + addr, self})...), addr
}

// backendAt returns the process of a backend.
func backendAt(t *testing.T, addr string) *os.Process {
	t.Helper()
	pid, err := strconv.Atoi(cluster.At(t, addr).Want("GET /", "", 200, "").Body)
	must(t, err)
	p, err := os.FindProcess(pid)
	must(t, err)
	return p
}
