//go:build unix

package child

import (
	"bytes"
	"encoding/gob"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// treeID identifies a tree. It is random, because on Linux it also marks the tree's processes among all on the host.
type treeID uint64

func newTreeID() treeID { return math.MaxInt/2 + rand.N[treeID](math.MaxInt/2) }

// request is a message to a guard process. One field is set besides Tree.
type request struct {
	Tree treeID

	Start     *startRequest  // comes with the three standard streams
	Signal    syscall.Signal // see Process.Signal
	KillAt    time.Duration  // on the monotonic clock; replaces the previous one
	Terminate bool           // send SIGTERM, and report Settled
	StopBy    time.Duration  // on the monotonic clock: send SIGTERM now, and SIGKILL then
	Release   bool           // forget the tree, and let it run on
}

type startRequest struct {
	Path        string
	Args, Env   []string
	KeepDaemons bool
	Attached    bool
	Group       int // the process group to join; 0 for a new one

	streams []*os.File
}

// event is a message from a guard process. The first for a tree has PID or Failure.
type event struct {
	Tree treeID

	PID     int
	Failure string
	Errno   syscall.Errno // the cause of Failure, if the system has rejected the program

	Suspended syscall.Signal // the signal that suspended the command
	Received  syscall.Signal // a signal that the guard process received

	Exited bool // the command has exited with Status
	Status syscall.WaitStatus

	Remaining []string // the tree cannot be killed; see StopError

	Settled  bool // after Terminate, only daemons and processes that cannot be signaled remain. Sent once
	Ended    bool // no process of the tree remains
	Released bool // confirms Release
	Idle     bool // the guard process has no descendants
}

// isLast reports whether the guard process has forgotten the tree.
func (e event) isLast() bool { return e.Failure != "" || e.Ended || e.Released }

// link is one end of the socket between this program and a guard process. Both are the same executable, so the
// messages need no version. Any goroutine may send, and one receives.
type link struct {
	conn *net.UnixConn

	decoder *gob.Decoder
	files   []*os.File // received files, which belong to the next start request

	mu struct {
		sync.Mutex
		encoder *gob.Encoder
		encoded bytes.Buffer
	}
}

// newLink returns a link over a duplicate of socket, and closes the original.
func newLink(socket *os.File) (*link, error) {
	defer socket.Close()
	conn, err := net.FileConn(socket)
	if err != nil {
		return nil, err
	}
	l := &link{conn: conn.(*net.UnixConn)}
	l.decoder, l.mu.encoder = gob.NewDecoder(l), gob.NewEncoder(&l.mu.encoded)
	return l, nil
}

// socketPair returns two connected sockets that other processes do not inherit.
func socketPair() (a, b *os.File, _ error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	return os.NewFile(uintptr(fds[0]), "guard"), os.NewFile(uintptr(fds[1]), "guard"), nil
}

// send sends a message with copies of files. Most callers ignore the error, because the receiving goroutine notices
// that the other process has died.
func (l *link) send(message any, files ...*os.File) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.mu.encoded.Reset()
	if err := l.mu.encoder.Encode(message); err != nil {
		return err
	}
	if len(files) > 0 {
		var fds []int
		for _, f := range files {
			fds = append(fds, int(f.Fd()))
		}
		if _, _, err := l.conn.WriteMsgUnix(l.mu.encoded.Next(1), syscall.UnixRights(fds...), nil); err != nil {
			return err
		}
	}
	_, err := l.conn.Write(l.mu.encoded.Bytes())
	return err
}

// Read serves the decoder, and collects the files that arrive with the bytes.
func (l *link) Read(p []byte) (int, error) {
	control := make([]byte, syscall.CmsgSpace(3*4))
	n, controlBytes, _, _, err := l.conn.ReadMsgUnix(p, control)
	if err != nil {
		return 0, err
	}
	messages, _ := syscall.ParseSocketControlMessage(control[:controlBytes])
	for _, m := range messages {
		fds, _ := syscall.ParseUnixRights(&m)
		for _, fd := range fds {
			l.files = append(l.files, os.NewFile(uintptr(fd), "stream"))
		}
	}
	return n, nil
}

// monotonic reads a clock that all processes share and that is never set.
func monotonic() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // cannot fail with these arguments
	return time.Duration(now.Nano())
}
