//go:build process

package clients

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testPython runs the tests of what only Python has, such as asyncio and forks, with the installed package. They run with the system's
// Python, and with the newest release.
func testPython(t *testing.T, in installation) {
	c := cluster.Start(t, cluster.Options{Proxy: true})
	root, err := filepath.Abs("../..")
	cluster.Must(t, err)
	pythons := map[string]string{"system": "python3", "newest": filepath.Join(root, "bin/newest/bin/python3")}
	concurrently(t, slices.Collect(maps.Keys(pythons)), func(name string) string { return name }, func(t *testing.T, name string) {
		if _, err := exec.LookPath(pythons[name]); err != nil {
			testenv.Missing(t, "%v: .ci/run full installs it", err)
		}
		for _, module := range []string{"test_aio", "test_ends", "test_fork", "test_futures"} {
			cmd := commandIn(t.TempDir(), pythons[name], "-B", "-m", "unittest", "--verbose", module)
			cmd.Env = append(os.Environ(), "PYTHONPATH="+in.path("site-packages")+":"+root+"/clients/python/tests", "KVORUM_URL="+c.Proxy.URL)
			running := cluster.Launch(t, cmd)
			<-running.Child.Exited() // each test has its own time limit
			running.Ends(0, `Ran [1-9]\d* tests`)
		}
	})
}
