//go:build linux && (amd64 || arm64) && !race && !go1.28

package wal

import (
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// diskThread writes and syncs batches in a thread that the Go runtime does not watch.
//
// An ordinary system call wakes the runtime's monitor thread, which then polls every 20 µs whether the call still
// blocks, and another thread must take over the network meanwhile. A raw system call avoids both, but if the disk hangs
// in one, the next garbage collection stops the whole process. This thread therefore tells the runtime once that it is
// in a system call, and from then on makes only raw ones. The runtime never waits for a thread in that state.
//
// io_uring would do the same in the kernel, but container runtimes forbid it by default, and Linux AIO can block in
// io_submit.
//
// The thread depends on details of the runtime that no Go release promises to keep, so the build constraint admits only
// the versions with which it was tested. PUBLISHING.md says how to admit another.
type diskThread struct {
	requests [2]int     // The two ends of a blocking pipe.
	done     *wake.Bell // It rings after each job.
	stopped  chan struct{}

	// The thread owns the job from the request until the bell rings.
	job struct {
		fd     uintptr
		data   []byte
		offset int64

		written               int
		writeErrno, syncErrno syscall.Errno
		began, wrote, ended   syscall.Timespec
	}
}

const (
	requestJob byte = iota
	requestStop
)

// The runtime keeps these two functions available to other packages (go.dev/issue/67401).

//go:linkname entersyscall runtime.entersyscall
func entersyscall()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()

// startDiskThread returns nil if the process has too many open files.
func startDiskThread() *diskThread {
	t := &diskThread{done: wake.NewBell(), stopped: make(chan struct{})}
	if t.done == nil || syscall.Pipe2(t.requests[:], syscall.O_CLOEXEC) != nil {
		t.done.Close()
		return nil
	}
	go func() {
		defer close(t.stopped)
		t.run()
	}()
	return t
}

// isPrompt reports whether the thread, which may be nil, is the faster way to write and sync now.
func (t *diskThread) isPrompt() bool { return t != nil && t.done.Prompt() }

// writeAndSync writes data at an offset of a file and syncs the file, unless the write fails.
func (t *diskThread) writeAndSync(fd uintptr, data []byte, offset int64) (write, sync step) {
	job := &t.job
	job.fd, job.data, job.offset = fd, data, offset
	began := time.Now()
	t.send(requestJob)
	t.done.Wait()
	job.data = nil

	write.took = time.Duration(job.wrote.Nano() - job.began.Nano())
	sync.took = time.Duration(job.ended.Nano() - job.wrote.Nano())
	t.done.Woken(time.Since(began) - write.took - sync.took)
	switch {
	case job.writeErrno != 0:
		write.err = os.NewSyscallError("pwrite", job.writeErrno)
	case job.written < len(data):
		write.err = io.ErrShortWrite
	case job.syncErrno != 0:
		sync.err = job.syncErrno
	}
	return write, sync
}

// stop ends the thread, which may be nil.
func (t *diskThread) stop() {
	if t == nil {
		return
	}
	t.send(requestStop)
	<-t.stopped
	_ = syscall.Close(t.requests[0]) // a pipe has nothing to flush
	_ = syscall.Close(t.requests[1])
	t.done.Close()
}

// send passes a request to the thread. The pipe is empty, so that neither blocks nor fails.
func (t *diskThread) send(request byte) {
	syscall.RawSyscall(syscall.SYS_WRITE, uintptr(t.requests[1]), uintptr(unsafe.Pointer(&request)), 1)
}

// run and the functions that it calls must not use the runtime: they may not grow the stack, allocate, store a pointer,
// or panic. The garbage collector scans the frame of run while the others change, so serve must have its own.
//
//go:nosplit
//go:norace
func (t *diskThread) run() {
	entersyscall()
	t.serve()
	exitsyscall()
}

//go:nosplit
//go:norace
//go:noinline
func (t *diskThread) serve() {
	for {
		var request byte
		n, _, errno := syscall.RawSyscall6(syscall.SYS_READ, uintptr(t.requests[0]), uintptr(unsafe.Pointer(&request)), 1, 0, 0, 0)
		if errno == syscall.EINTR {
			continue
		}
		if n != 1 || request == requestStop {
			return
		}
		readClock(&t.job.began)
		t.write()
		readClock(&t.job.wrote)
		if t.job.written == len(t.job.data) {
			t.sync()
		}
		readClock(&t.job.ended)
		t.done.Ring()
	}
}

//go:nosplit
//go:norace
func (t *diskThread) write() {
	job := &t.job
	job.written = 0
	for job.written < len(job.data) {
		from := uintptr(job.written)
		n, _, errno := syscall.RawSyscall6(syscall.SYS_PWRITE64, job.fd, uintptr(unsafe.Pointer(unsafe.SliceData(job.data)))+from,
			uintptr(len(job.data))-from, uintptr(job.offset)+from, 0, 0)
		if errno == syscall.EINTR {
			continue
		}
		job.writeErrno = errno
		if errno != 0 || n == 0 {
			return
		}
		job.written += int(n)
	}
}

//go:nosplit
//go:norace
func (t *diskThread) sync() {
	_, _, t.job.syncErrno = syscall.RawSyscall6(syscall.SYS_FDATASYNC, t.job.fd, 0, 0, 0, 0, 0)
}

//go:nosplit
//go:norace
func readClock(now *syscall.Timespec) {
	const monotonic = 1
	syscall.RawSyscall6(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(now)), 0, 0, 0, 0)
}
