// Package tuning configures the process of a server: its garbage collector, threads, memory and the log of gRPC.
package tuning

import (
	"context"

	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
)

// PrepareProcess configures a process that runs servers: new files are private, there are enough threads,
// and the garbage collector is tuned until ctx ends.
func PrepareProcess(ctx context.Context) {
	local.KeepFilesPrivate()
	useThreads()
	go tuneHeap(ctx)
}
