//go:build process

package crash

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// A client that leaks connections is named, and does not lock out probes.
func TestLeakedConnections_AreReported(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t, flags: steadyFlags}
	full, other, probes := c.newMember(), c.newMember(), "http://"+port.Free(t)
	full.flags = []string{"--max-connections=100", "--listen-metrics-urls=" + probes}
	c.start(full, "new")
	c.start(other, "new")
	c.ready()
	isServed := func(conn net.Conn) bool {
		fmt.Fprint(conn, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		return err == nil && response.Body.Close() == nil
	}
	var leaked []net.Conn
	for range 101 {
		conn, err := net.Dial("tcp", full.addr)
		if err != nil {
			t.Fatalf("after %d connections: %v", len(leaked), err)
		}
		defer conn.Close()
		if isServed(conn) {
			leaked = append(leaked, conn)
		}
	}
	// The member has rejected the last connections, or closed the first ones if they were idle for long enough.
	if open := slices.DeleteFunc(leaked, func(conn net.Conn) bool { return !isServed(conn) }); len(open) > 100 {
		t.Fatalf("%d connections are open", len(open))
	}
	response, err := http.Get(probes + "/livez")
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("/livez: %v, %v", response, err)
	}
	response.Body.Close()
	c.await("the doctor to name the client", func() bool {
		out, _ := exec.Command(kvorum, "doctor", "-w=json", "--endpoints="+other.addr).Output() // findings make it fail
		return strings.Contains(string(out), `"connections-almost-used"`) &&
			strings.Contains(string(out), "127.0.0.1 holds")
	})
}
