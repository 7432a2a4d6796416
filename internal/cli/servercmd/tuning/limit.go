package tuning

import (
	"context"
	"os"
	"runtime/debug"

	"github.com/kvorum/kvorum/internal/system/host"
)

// limitHeap makes the garbage collector run before the process reaches its memory limit. It is for processes that do
// not call PrepareProcess.
func limitHeap() {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(host.HeapLimit(host.Memory()))
	}
}

// PrepareProxy limits the heap, and returns the memory of bursts until ctx ends.
func PrepareProxy(ctx context.Context) {
	limitHeap()
	go returnMemory(ctx, func() {})
}

// PrepareLoad makes the garbage collector run rarely, within the limit of limitHeap. It is for a process that loads a
// store and exits. Nearly all of its heap stays live, so collections free little: with the default of 100 %, they take
// a fifth of the CPU time of a restore. A small restore ends before PrepareProcess has adapted to it.
func PrepareLoad() {
	const loadPercent = 400
	limitHeap()
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(loadPercent)
	}
}
