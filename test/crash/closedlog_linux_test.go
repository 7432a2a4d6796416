//go:build process

package crash

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A member, a proxy and an agent work and stop cleanly, whatever the reader of their standard error does.
func TestDiagnostics_NeedNoReader(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	kvorum := program.Current(t)
	for _, reader := range []string{"blocked", "closed"} {
		t.Run(reader, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			defer r.Close()
			if reader == "closed" {
				r.Close()
			}
			go func() { _, _ = w.Write(make([]byte, 2<<20)) }() // blocks until r is closed

			var all []*launch.Child
			start := func(format string, args ...any) {
				cmd := exec.Command(kvorum, strings.Fields(fmt.Sprintf(format, args...))...)
				cmd.Stderr = w
				all = append(all, launch.Start(t, cmd))
			}
			member, proxy, dir := "http://"+port.Free(t), port.Free(t), t.TempDir()
			start("server --data-dir %s --listen-client-urls %s --advertise-client-urls %[2]s --listen-peer-urls http://%s",
				t.TempDir(), member, port.Free(t))
			start("proxy --endpoints %s --listen-addr %s", member, proxy)
			for i, value := range []string{"first", "second", "third"} {
				wait.For(t, "a write", func() bool {
					return exec.Command(kvorum, "--endpoints", proxy, "put", "/app/key", value).Run() == nil
				})
				if i == 0 {
					start("--endpoints %s sync /app/ %s", proxy, dir)
				}
				wait.For(t, "the file", func() bool {
					content, _ := os.ReadFile(filepath.Join(dir, "key"))
					return string(content) == value
				})
			}
			for _, p := range all {
				p.Signal(syscall.SIGTERM)
			}
			for i, want := range []int{0, 0, 5} { // sync reports the interruption
				p := all[i]
				if code := p.ExitCode(t); code != want {
					t.Errorf("%q exits with %d", p.Args[1:], code)
				}
			}
		})
	}
}
