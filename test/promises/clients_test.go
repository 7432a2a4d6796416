//go:build process

package promises

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/program"
)

// TestClients runs the program in testdata/programs of each release that has package client. One machine has it as that
// release has built it, and the other has rebuilt it with this source. The script expects the same of both, so it cannot be
// adapted to a break.
func TestClients(t *testing.T) {
	testenv.Full(t)
	for _, r := range program.Releases[position("0.6.0"):] {
		t.Run(r.Version, func(t *testing.T) {
			s, dir, file := current(t), t.TempDir(), filepath.Join("testdata", "programs", r.Version, "main.go")
			for name, binary := range map[string]string{
				"kvorum":   s.program,
				"released": program.BuildWithin(t, program.Source(t, r.Commit), file),
				"rebuilt":  program.BuildWithin(t, s.source, file),
			} {
				must(t, os.Symlink(binary, filepath.Join(dir, name)))
			}
			t.Parallel()
			s.program = filepath.Join(dir, "kvorum") // programs/common.sh finds the others beside it
			runScript(t, s, "programs/"+r.Version+"/run", 0)
		})
	}
}
