//go:build !linux || !(amd64 || arm64) || race || go1.28

package wal

// diskThread is not available on this system, or with this version of Go. Race builds do not use it either: their
// coverage counters call the race detector, which crashes on a thread that has no processor.
type diskThread struct{}

func startDiskThread() *diskThread { return nil }

func (*diskThread) isPrompt() bool { return false }

func (*diskThread) writeAndSync(uintptr, []byte, int64) (write, sync step) {
	panic("wal: no disk thread")
}

func (*diskThread) stop() {}
