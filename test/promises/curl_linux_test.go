//go:build process

package promises

import (
	"os/exec"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// Without curl, the scripts are skipped. CI must notice that.
func TestCurl_IsInstalled(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "the scripts need curl")
	}
}
