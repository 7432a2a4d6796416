package listen

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// holder returns the process that occupies a TCP address, as " by pid 7 (etcd)", or "" if
// it is unknown: on other systems, or if the process belongs to another user.
func holder(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return ""
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return ""
	}
	wanted, _ := netip.ParseAddr(host) // a host name may stand for any address
	inodes := listening(wanted.Unmap(), uint16(number))
	if len(inodes) == 0 {
		return ""
	}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		open, _ := p.FileDescriptorTargets()
		if !slices.ContainsFunc(inodes, func(inode string) bool { return slices.Contains(open, inode) }) {
			continue
		}
		if command, err := p.Comm(); err == nil {
			return fmt.Sprintf(" by pid %d (%s)", p.PID, command)
		}
	}
	return ""
}

// listening returns the listening sockets that conflict with an address and port, in the form of
// the links in /proc/PID/fd: "socket:[12345]". An invalid address conflicts with all others.
// It parses the tables itself, because procfs has deprecated its parser.
func listening(wanted netip.Addr, port uint16) []string {
	const stateListen = "0A"
	var all []string
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		data, err := os.ReadFile(table)
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(data)) {
			// sl local_address rem_address st queues timers retransmits uid timeout inode
			f := strings.Fields(line)
			if len(f) <= 9 || f[3] != stateListen {
				continue
			}
			local, samePort := strings.CutSuffix(f[1], fmt.Sprintf(":%04X", port))
			if samePort && overlap(procAddress(local), wanted) {
				all = append(all, "socket:["+f[9]+"]")
			}
		}
	}
	return all
}

// overlap reports whether two addresses are equal, or one is a wildcard or unknown.
func overlap(a, b netip.Addr) bool {
	return a == b || !a.IsValid() || !b.IsValid() || a.IsUnspecified() || b.IsUnspecified()
}

// procAddress decodes an address of /proc/net/tcp: hexadecimal 32-bit words in the machine's byte order.
func procAddress(text string) netip.Addr {
	words, _ := hex.DecodeString(text) // a malformed address is returned as invalid
	for i := 0; i+4 <= len(words); i += 4 {
		binary.NativeEndian.PutUint32(words[i:], binary.BigEndian.Uint32(words[i:]))
	}
	address, _ := netip.AddrFromSlice(words)
	return address.Unmap()
}
