//go:build unix

package devcluster

import (
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"
)

// ReservePorts reserves TCP ports of the loopback interface until release is called.
//
// A member needs the ports of the others before they listen, and its own again after
// a restart; meanwhile the system must not give them to another process. So a socket
// stays bound to each port and never listens: the system then chooses other ports
// for everything else, and refuses connections, but a server may listen there, since
// the socket has SO_REUSEADDR like all listeners of Go.
func ReservePorts(n int) (ports []int, release func(), err error) {
	var sockets []int
	release = func() {
		for _, s := range sockets {
			unix.Close(s)
		}
	}
	for range n {
		syscall.ForkLock.RLock() // prevents a fork until close-on-exec is set
		socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		if err == nil {
			unix.CloseOnExec(socket)
		}
		syscall.ForkLock.RUnlock()
		if err != nil {
			release()
			return nil, nil, fmt.Errorf("reserve a port: %w", err)
		}
		sockets = append(sockets, socket)
		port, err := bind(socket)
		if err != nil {
			release()
			return nil, nil, fmt.Errorf("reserve a port: %w", err)
		}
		ports = append(ports, port)
	}
	return ports, release, nil
}

// bind binds a socket to a port that the system chooses.
func bind(socket int) (port int, err error) {
	if err := unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return 0, err
	}
	if err := unix.Bind(socket, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return 0, err
	}
	address, err := unix.Getsockname(socket)
	if err != nil {
		return 0, err
	}
	return address.(*unix.SockaddrInet4).Port, nil
}
