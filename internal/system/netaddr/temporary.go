package netaddr

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"strings"
)

// With IPv6 privacy extensions, a machine opens its connections from a temporary address, which expires within days. The same
// interface has a lasting address in that network.

// The flags of an address in Linux.
const (
	flagTemporary = 0x01
	flagsUnusable = 0x08 | 0x20 | 0x40 // a duplicate, deprecated, or not yet checked for duplicates
)

// Lasting returns the address to use in place of a temporary one of this machine, and whether the host is one. It returns the
// host itself if there is no better address. Only Linux tells.
func Lasting(host string) (lasting string, isTemporary bool) {
	if !strings.Contains(host, ":") {
		return host, false
	}
	table, _ := os.ReadFile("/proc/net/if_inet6") // without it, no address is known to be temporary
	return lastingIn(string(table), host)
}

type interfaceAddress struct {
	ip                 netip.Addr
	index, bits, flags int
}

func lastingIn(table, host string) (lasting string, isTemporary bool) {
	var all []interfaceAddress
	var own interfaceAddress
	wanted, _ := netip.ParseAddr(host) // a name equals no address
	for line := range strings.Lines(table) {
		var a interfaceAddress
		var digits string
		var scope int
		_, err := fmt.Sscanf(line, "%s %x %x %x %x", &digits, &a.index, &a.bits, &scope, &a.flags)
		bytes, _ := hex.DecodeString(digits) // the length shows an error
		if a.ip, _ = netip.AddrFromSlice(bytes); err != nil || !a.ip.Is6() {
			continue
		}
		all = append(all, a)
		if a.ip == wanted {
			own = a
		}
	}
	if own.flags&flagTemporary == 0 {
		return host, false
	}
	for _, a := range all {
		if a.index == own.index && a.flags&(flagTemporary|flagsUnusable) == 0 && netip.PrefixFrom(own.ip, own.bits).Contains(a.ip) {
			return a.ip.String(), true
		}
	}
	return host, true
}
