//go:build process

package docs

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestTutorial runs the scripts of docs/guides/concepts.md in order on an empty store, and compares what they print.
func TestTutorial(t *testing.T) {
	server := process.Start(t, process.Options{})
	bin := t.TempDir()
	if err := os.Symlink(process.Binary(t), filepath.Join(bin, "kvorum")); err != nil {
		t.Fatal(err)
	}
	all := scripts(t, "../../docs/guides/concepts.md")
	if len(all) < 6 {
		t.Fatalf("found %d scripts", len(all))
	}
	for _, s := range all {
		t.Run(s.title, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			endless := strings.Contains(s.shell, "# until Ctrl-C")
			if endless {
				s.shell = "exec " + s.shell // so that the signal reaches the command
			}
			cmd := exec.CommandContext(ctx, "sh", "-euc", s.shell)
			cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "HOME="+bin,
				"KVORUM_ENDPOINTS="+server.ClientURL(), "KVORUM_COMMAND_TIMEOUT=1m", "KVORUM_DIAL_TIMEOUT=1m")
			cmd.Stderr = os.Stderr
			var out io.Reader
			out, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			if endless {
				out = io.LimitReader(out, int64(len(s.prints)))
			}
			got, err := io.ReadAll(out)
			if err != nil {
				t.Error(err)
			}
			if endless {
				cancel()
			}
			if err := cmd.Wait(); err != nil && !endless {
				t.Error(err)
			}
			if diff := cmp.Diff(s.prints, string(got)); diff != "" {
				t.Errorf("-as documented +printed\n%s", diff)
			}
		})
	}
}
