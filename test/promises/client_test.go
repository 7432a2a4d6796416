//go:build process

package promises

import (
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// TestClient runs one Go program on two machines of a cluster with this source's server. One machine still has the program as the
// last release built it, and the other has rebuilt it. The script expects the same of both.
func TestClient(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	const file = "testdata/client/main.go"
	s := current(t)
	script{name: "client/run", programs: map[string]string{
		"released": program.BuildWithin(t, program.Source(t, program.Last().Commit), file),
		"rebuilt":  program.BuildWithin(t, s.source, file),
	}}.run(t, s)
}
