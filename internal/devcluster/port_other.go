//go:build !unix

package devcluster

import (
	"fmt"
	"net"
)

// ReservePorts returns TCP ports of the loopback interface that were free just now. This system cannot reserve
// them, but it does not soon choose a port again.
func ReservePorts(n int) (ports []int, release func(), err error) {
	for range n {
		l, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			return nil, nil, fmt.Errorf("find a free port: %w", err)
		}
		defer l.Close() // keeps the ports distinct
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports, func() {}, nil
}
