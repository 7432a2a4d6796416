package tuning

import (
	"os"
	"runtime/debug"

	"github.com/kvorum/kvorum/internal/base/host"
)

// LimitHeap makes the garbage collector run before the process reaches its memory limit. It is for processes that do
// not call PrepareProcess.
func LimitHeap() {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(host.Memory() / 100 * memoryPercent)
	}
}
