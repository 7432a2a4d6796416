//go:build process

package kubernetes

import (
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/port"
)

// network has a loopback address for each pod and node, on which it can use the ports of the
// manifest.
type network string // the first three bytes

const hostsMax = 8

func newNetwork(t testing.TB) network {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has more than one loopback address")
	}
	for range 100 {
		n := network(fmt.Sprintf("127.%d.%d", 1+rand.IntN(250), rand.IntN(250)))
		var all []string
		for host := range hostsMax {
			for _, number := range []string{"2379", "2380", "2381"} {
				all = append(all, net.JoinHostPort(n.address(host), number))
			}
		}
		if port.Take(t, all...) {
			return n
		}
	}
	t.Fatal("no free loopback addresses found")
	return ""
}

func (n network) address(host int) string { return fmt.Sprintf("%s.%d", n, host+1) }
