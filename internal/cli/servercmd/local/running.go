package local

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/cluster"
)

// A server with its own --data-dir leaves no trace in the default location. On Linux, it is found by its port instead:
// /proc shows which process listens at an endpoint, and which data directory that process has locked.

// runningAt returns the data directories of the servers on this machine that listen at any of the endpoints.
func runningAt(endpoints []string) []string {
	var addresses []netip.AddrPort
	for _, endpoint := range endpoints {
		addresses = append(addresses, slices.DeleteFunc(addressesOf(endpoint), isRemote)...)
	}
	return listeningAt(addresses, IsMember, allFiles)
}

// How many open files of each process to examine. A busy machine has 100,000, and reading their names takes a second. A server
// opens its lock and its listeners first, unless it is embedded in another program.
const (
	allFiles   = -1
	firstFiles = 64
)

// listeningAt is runningAt for addresses of this machine, and for the data directories that wanted accepts.
func listeningAt(addresses []netip.AddrPort, wanted func(dataDir string) bool, filesMax int) (dirs []string) {
	if len(addresses) == 0 {
		return nil
	}
	// Reading the kernel's tables of sockets takes as long as a whole command, so it waits for a candidate.
	sockets := sync.OnceValue(func() map[string]bool {
		all := map[string]bool{}
		for _, l := range trustedListeners() {
			all["socket:["+l.inode+"]"] = slices.ContainsFunc(addresses, l.serves)
		}
		return all
	})
	processes, _ := filepath.Glob("/proc/[0-9]*/fd") // the pattern is valid
	for _, process := range processes {
		var locked, targets []string
		for _, number := range descriptors(process, filesMax) {
			link := filepath.Join(process, number)
			target, _ := os.Readlink(link)
			targets = append(targets, target)
			// The path of a process in a container may name another file here.
			if dir := filepath.Dir(target); filepath.Base(target) == "LOCK" && wanted(dir) && sameFile(link, target) {
				locked = append(locked, dir)
			}
		}
		if len(locked) > 0 && slices.ContainsFunc(targets, func(target string) bool { return sockets()[target] }) {
			dirs = append(dirs, locked...)
		}
	}
	return dirs
}

// descriptors returns the lowest numbers in a directory /proc/PID/fd, or none if the process has exited or belongs to another user.
func descriptors(dir string, limit int) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	numbers, _ := f.Readdirnames(limit)
	return numbers
}

func sameFile(a, b string) bool {
	one, errOne := os.Stat(a)
	other, errOther := os.Stat(b)
	return errOne == nil && errOther == nil && os.SameFile(one, other)
}

// A listener is a listening TCP socket.
type listener struct {
	address netip.AddrPort
	owner   int
	inode   string
}

// firstLoginUser is the lowest ID of a user that is not a system account.
const firstLoginUser = 1000

// trustedListeners returns the listeners of this user and of system accounts. Any other user could listen at the port of a
// stopped server, and must not get its CA trusted that way.
func trustedListeners() (all []listener) {
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		text, _ := os.ReadFile(table) // other systems have none
		for line := range strings.Lines(string(text)) {
			if l, ok := parseListener(line); ok && l.trustedBy(os.Geteuid()) {
				all = append(all, l)
			}
		}
	}
	return all
}

func (l listener) trustedBy(user int) bool { return l.owner == user || l.owner < firstLoginUser }

// parseListener parses a line of /proc/net/tcp or tcp6, whose addresses consist of words in the machine's byte order.
func parseListener(line string) (l listener, ok bool) {
	const local, state, owner, inode, listening = 1, 3, 7, 9, "0A"
	fields := strings.Fields(line)
	if len(fields) <= inode || fields[state] != listening {
		return l, false
	}
	host, portText, _ := strings.Cut(fields[local], ":")
	words, errHost := hex.DecodeString(host)
	for i := 0; i+4 <= len(words); i += 4 {
		binary.NativeEndian.PutUint32(words[i:], binary.BigEndian.Uint32(words[i:]))
	}
	ip, ok := netip.AddrFromSlice(words)
	port, errPort := strconv.ParseUint(portText, 16, 16)
	user, errUser := strconv.Atoi(fields[owner])
	l = listener{netip.AddrPortFrom(ip.Unmap(), uint16(port)), user, fields[inode]}
	return l, ok && errors.Join(errHost, errPort, errUser) == nil
}

// serves reports whether a connection to an address of this machine reaches the listener.
func (l listener) serves(address netip.AddrPort) bool {
	return address == l.address || (address.Port() == l.address.Port() && l.address.Addr().IsUnspecified())
}

// addressesOf resolves an endpoint. It returns nil on a system without /proc/net/tcp, where the addresses are of no use.
func addressesOf(endpoint string) (all []netip.AddrPort) {
	_, address, _ := cluster.Target(strings.TrimSpace(endpoint))
	host, portText, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || runtime.GOOS != "linux" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // the command reports a name that does not resolve
	for _, ip := range ips {
		all = append(all, netip.AddrPortFrom(ip.Unmap(), uint16(port)))
	}
	return all
}

// isRemote reports whether an address belongs to another machine.
func isRemote(address netip.AddrPort) bool {
	ip := address.Addr()
	if ip.IsLoopback() || ip.IsUnspecified() {
		return false
	}
	own, _ := net.InterfaceAddrs()
	return !slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == ip
	})
}
