//go:build !linux || !(amd64 || arm64)

package wal

// diskThread is not available on this system.
type diskThread struct{}

func startDiskThread() *diskThread { return nil }

func (*diskThread) isPrompt() bool { return false }

func (*diskThread) writeAndSync(uintptr, []byte, int64) (write, sync step) {
	panic("wal: no disk thread")
}

func (*diskThread) stop() {}
