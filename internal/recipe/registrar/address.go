package registrar

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// Prepare gives a registration its default ID and the identity of this process, and validates it. Its address may lack
// the host.
func Prepare(r *services.Registration) error {
	host, _ := os.Hostname()
	_, port, _ := net.SplitHostPort(r.Addr)
	r.ID = cmp.Or(r.ID, defaultID(host, port))
	r.Owner, r.Claim = services.Line(host), services.NewClaim()
	trial := withHost(*r, "127.0.0.1")
	return trial.Check()
}

// defaultID returns an ID that stays the same across restarts. The host name is kept whole if it fits, because
// machines such as web.eu and web.us differ only in their domain.
func defaultID(host, port string) string {
	id := strings.Map(func(r rune) rune {
		if ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') {
			return r
		}
		return '-'
	}, strings.ToLower(host))
	if len(id) > 57 {
		id = fmt.Sprintf("%s-%08x", id[:48], crc32.ChecksumIEEE([]byte(host)))
	}
	return strings.Trim(id+"-"+port, "-")
}

// withHost completes an address without a host, and replaces the placeholders in Also.
func withHost(r services.Registration, local string) services.Registration {
	if port, ok := strings.CutPrefix(r.Addr, ":"); ok {
		r.Addr = net.JoinHostPort(local, port)
	}
	host, port, _ := net.SplitHostPort(r.Addr)
	replacer := strings.NewReplacer("{id}", r.ID, "{addr}", r.Addr, "{host}", host, "{port}", port)
	also := map[string]string{}
	for key, value := range r.Also {
		also[replacer.Replace(key)] = replacer.Replace(value)
	}
	r.Also = also
	return r
}

// localAddress returns the address from which this machine reaches the members. The endpoint would not tell, since
// it may be a local proxy. Connecting a UDP socket only chooses a route, and sends nothing.
func localAddress(ctx context.Context, members []*pb.Member) netip.Addr {
	for _, m := range members {
		for _, text := range slices.Concat(m.ClientURLs, m.PeerURLs) {
			u, err := url.Parse(text)
			if err != nil || u.Port() == "" {
				continue
			}
			conn, err := resolve.Dial(ctx, "udp", u.Host)
			if err != nil {
				continue
			}
			ip := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
			conn.Close()
			if !ip.IsLoopback() && ip.Zone() == "" {
				return ip
			}
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}
