package network

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Caller returns the index of the process that has opened an accepted loopback connection, or -1 if it is none of
// pids. It reads /proc, so it works only on Linux.
func Caller(accepted net.Conn, pids []int) int {
	socket := callerSocket(accepted)
	if socket == "" {
		return -1
	}
	return slices.IndexFunc(pids, func(pid int) bool {
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
		return slices.ContainsFunc(descriptors, func(descriptor string) bool {
			target, _ := os.Readlink(descriptor) // or it has been closed
			return target == socket
		})
	})
}

// Columns of /proc/net/tcp.
const (
	localColumn  = 1
	remoteColumn = 2
	inodeColumn  = 9
)

// callerSocket returns the name of the other end of a connection, as in /proc/PID/fd, or "" if it is closed.
func callerSocket(accepted net.Conn) string {
	port := func(addr net.Addr) string { return fmt.Sprintf(":%04X", addr.(*net.TCPAddr).Port) }
	from, to := port(accepted.RemoteAddr()), port(accepted.LocalAddr())

	// The kernel may skip a row while other sockets are opened and closed.
	for range 5 {
		table, _ := os.ReadFile("/proc/net/tcp") // without it, no caller is known
		for row := range strings.Lines(string(table)) {
			if !strings.Contains(row, from) {
				continue
			}
			columns := strings.Fields(row)
			if strings.HasSuffix(columns[localColumn], from) && strings.HasSuffix(columns[remoteColumn], to) {
				return "socket:[" + columns[inodeColumn] + "]"
			}
		}
	}
	return ""
}
