// Package port finds free addresses for the servers of tests.
package port

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"

	_ "github.com/kvorum/kvorum/internal/testenv" // isolates the tests that use this package
)

// reserved are UDP sockets on the port numbers that Free returned. They keep
// tests in other processes from choosing the same numbers, for as long as this
// process lives.
var reserved struct {
	sync.Mutex
	conns []net.PacketConn
}

// Free returns a loopback address with an unused port, and never the same one
// twice. The port is below the ephemeral range, so the system does not assign
// it to a client while the server is down.
func Free(t testing.TB) string {
	t.Helper()
	addr, err := Find()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// Find is Free for programs that are not tests.
func Find() (string, error) {
	for range 1000 {
		addr := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000))
		if conn := reserve(addr); conn != nil {
			reserved.Lock()
			reserved.conns = append(reserved.conns, conn)
			reserved.Unlock()
			return addr, nil
		}
	}
	return "", errors.New("no free port found")
}

// Take reserves addresses until the test ends. It returns false if one of them
// is in use or reserved.
func Take(t testing.TB, addrs ...string) bool {
	var conns []net.PacketConn
	remove := func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
	for _, addr := range addrs {
		conn := reserve(addr)
		if conn == nil {
			remove()
			return false
		}
		conns = append(conns, conn)
	}
	t.Cleanup(remove)
	return true
}

// reserve returns a UDP socket that reserves addr, or nil if addr is in use or
// reserved.
func reserve(addr string) net.PacketConn {
	conn, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		conn.Close()
		return nil
	}
	l.Close()
	return conn
}
