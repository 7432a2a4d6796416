//go:build process

package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testPython runs the tests of what only Python has, such as asyncio and forks, with the installed package.
func testPython(t *testing.T, in installation) {
	c := cluster.Start(t, cluster.Options{Proxy: true})
	tests, err := filepath.Abs("../../clients/python/tests")
	cluster.Must(t, err)
	for _, module := range []string{"test_aio", "test_fork", "test_futures"} {
		cmd := commandIn(t.TempDir(), "python3", "-B", "-m", "unittest", "--verbose", module)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+in.path("site-packages")+":"+tests, "KVORUM_URL="+c.Proxy.URL)
		running := cluster.Launch(t, cmd)
		<-running.Child.Exited() // each test has its own time limit
		running.Ends(0, `Ran [1-9]\d* tests`)
	}
}
