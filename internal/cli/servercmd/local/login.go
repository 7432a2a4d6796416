package local

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
)

// LoginMember finds a running member on this machine that listens at one of the endpoints, and whose clients have to log
// in. It returns its data directory and the endpoints with TLS, or nil if there is none whose files this user may read.
//
// Almost every command calls it, so it resolves no names, and examines only the first files of each process.
func LoginMember(endpoints []string) (dataDir string, secure []string) {
	var own []netip.AddrPort
	for _, endpoint := range endpoints {
		if address, ok := literalAddress(endpoint); ok && !isRemote(address) {
			own = append(own, address)
		}
	}
	if len(own) == 0 {
		return "", nil
	}
	known := DataDirs()
	if settings, err := ServerSettings(""); err == nil {
		known = append(known, settings.DataDir)
	}
	dataDir, secure = loginMemberAmong(known, endpoints)
	if secure == nil && len(own) == len(endpoints) { // as in RunningCAFiles, a process must not vouch for other machines
		return loginMemberAmong(listeningAt(own, announcesLogin, firstFiles), endpoints)
	}
	return dataDir, secure
}

func announcesLogin(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, datadir.LocalLogin))
	return err == nil
}

func loginMemberAmong(dirs, endpoints []string) (dataDir string, secure []string) {
	for _, dir := range dirs {
		dir = datadir.Find(dir)
		text, _ := os.ReadFile(filepath.Join(dir, datadir.LocalLogin)) // without it, there are no URLs
		if secure = secureEndpoints(strings.Fields(string(text)), endpoints); secure == nil {
			continue
		}
		if running, _ := host.IsRunning(dir); running { // otherwise another server may have its ports
			return dir, secure
		}
	}
	return "", nil
}

// secureEndpoints replaces the endpoints of a member by the first of its listen URLs that has TLS. It returns nil if no
// endpoint is the member's, or if one without TLS would remain.
func secureEndpoints(listenURLs, endpoints []string) []string {
	others, secureURL := slices.Clone(endpoints), ""
	for _, u := range listenURLs {
		address, isLiteral := literalAddress(u)
		others = slices.DeleteFunc(others, func(endpoint string) bool {
			target, ok := literalAddress(endpoint)
			return ok && isLiteral && listener{address: address}.serves(target) && (target == address || !isRemote(target))
		})
		if isLiteral && address.Addr().IsUnspecified() {
			u = strings.Replace(u, address.String(), netip.AddrPortFrom(loopback, address.Port()).String(), 1)
		}
		if secureURL == "" && isSecure(u) {
			secureURL = u
		}
	}
	secure := append([]string{secureURL}, others...)
	if len(others) == len(endpoints) || slices.ContainsFunc(secure, func(u string) bool { return !isSecure(u) }) {
		return nil
	}
	return secure
}

func isSecure(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// literalAddress returns the address of an endpoint whose host is an IP address or localhost.
func literalAddress(endpoint string) (netip.AddrPort, bool) {
	_, text, _ := cluster.Target(endpoint)
	if name, port, _ := net.SplitHostPort(text); name == "localhost" {
		text = net.JoinHostPort(loopback.String(), port)
	}
	address, err := netip.ParseAddrPort(text)
	return address, err == nil
}
