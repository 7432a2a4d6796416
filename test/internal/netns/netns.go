// Package netns gives the processes of a test machines of their own, as network namespaces at a bridge. It needs root.
package netns

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A Bridge connects namespaces with each other and with the test, until the test ends.
type Bridge struct {
	Name   string // prefix of all names in the kernel
	Subnet string // without the last number

	t testing.TB
}

// NewBridge skips the test where it cannot make namespaces.
func NewBridge(t testing.TB) *Bridge {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("network namespaces need root")
	}
	for _, program := range []string{"ip", "nft"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%s is not installed: install the packages iproute2 and nftables", program)
		}
	}
	// No name is used twice: the kernel removes namespaces late, and a killed test leaves them behind.
	b := &Bridge{t: t, Name: fmt.Sprintf("kv%08x", rand.Uint32()), Subnet: reserveSubnet(t)}
	if out, err := exec.Command("ip", "link", "add", b.Name, "type", "bridge").CombinedOutput(); err != nil {
		t.Skipf("this machine permits no bridges: %v: %s", err, out)
	}
	t.Cleanup(func() { Run(t, "ip", "link", "del", b.Name) })
	Run(t, "ip", "address", "add", b.Subnet+"254/24", "dev", b.Name)
	Run(t, "ip", "link", "set", b.Name, "up")
	return b
}

// reserveSubnet returns the first three numbers of a subnet that no other test uses, and in which this machine has no
// address, not even one that a killed test has left behind. The reservation ends with the test or its process.
func reserveSubnet(t testing.TB) string {
	t.Helper()
	for _, number := range rand.Perm(250) {
		subnet := fmt.Sprintf("198.18.%d.", number)
		reservation, err := net.Listen("unix", "@kvorum-test-"+subnet)
		if err != nil {
			continue
		}
		t.Cleanup(func() { reservation.Close() })
		addresses, err := net.InterfaceAddrs()
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(addresses, func(a net.Addr) bool { return strings.HasPrefix(a.String(), subnet) }) {
			return subnet
		}
	}
	t.Fatal("all subnets of 198.18.0.0/16 are in use: delete the bridges that 'ip link' lists as kv…")
	return ""
}

// Add adds a namespace whose address ends with a number. Its link is eth0 inside, and its name followed by "o" outside.
func (b *Bridge) Add(number int) (space, address string) {
	b.t.Helper()
	space, address = fmt.Sprintf("%s-%d", b.Name, number), fmt.Sprint(b.Subnet, number)
	Create(b.t, space)
	outside := space + "o"
	Run(b.t, "ip", "link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns", space)
	// Connections that wait for a response would keep it for a while.
	b.t.Cleanup(func() { _ = exec.Command("ip", "link", "del", outside).Run() }) // or the machine is unplugged
	Run(b.t, "ip", "link", "set", outside, "master", b.Name, "up")
	Run(b.t, In(space, "ip", "address", "add", address+"/24", "dev", "eth0")...)
	Run(b.t, In(space, "ip", "link", "set", "eth0", "up")...)
	return space, address
}

// Create creates a namespace that has only a loopback device.
func Create(t testing.TB, space string) {
	t.Helper()
	Run(t, "ip", "netns", "add", space)
	t.Cleanup(func() { Run(t, "ip", "netns", "del", space) })
	Run(t, In(space, "ip", "link", "set", "lo", "up")...)
}

// In returns a command line that runs another one in a namespace, with the same process ID.
func In(space string, argv ...string) []string {
	return append([]string{"ip", "netns", "exec", space}, argv...)
}

// Run runs a command that must succeed.
func Run(t testing.TB, argv ...string) {
	t.Helper()
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", strings.Join(argv, " "), err, out)
	}
}
