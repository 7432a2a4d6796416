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
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/resolve"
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

// localAddress returns the address from which this machine reaches the members. The route to them decides, because the connection
// may lead to a local proxy, for example on a container bridge. Members may advertise addresses that are valid only on their own
// machines, however. The result is then the address of the connection. If that is loopback too, but a member advertises
// 0.0.0.0, it serves other machines from this one.
func localAddress(ctx context.Context, conn grpc.ClientConnInterface, timeout time.Duration) (netip.Addr, error) {
	attempt, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var used peer.Peer
	list, err := pb.NewClusterClient(conn).MemberList(attempt, &pb.MemberListRequest{}, grpc.Peer(&used))
	if err != nil {
		return netip.Addr{}, err
	}
	route := routeTo(ctx, list.Members)
	if reachable(route) {
		return route, nil
	}
	if local, ok := used.LocalAddr.(*net.TCPAddr); ok && reachable(local.AddrPort().Addr()) {
		return local.AddrPort().Addr().Unmap(), nil
	}
	if slices.ContainsFunc(list.Members, advertisesWildcard) {
		interfaces, _ := net.Interfaces()
		if own := mainAddress(addressesOf(interfaces), netaddr.DefaultInterface()); own.IsValid() {
			return own, nil
		}
	}
	return route, nil
}

func advertisesWildcard(m *pb.Member) bool {
	return slices.ContainsFunc(m.ClientURLs, func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && net.ParseIP(u.Hostname()).IsUnspecified()
	})
}

type ownAddress struct {
	netip.Addr
	interfaceName string
}

// mainAddress returns the only address, or else the first one of the interface with the default route. The others usually belong to
// bridges for containers, or to tunnels. The result is invalid if there is neither.
func mainAddress(own []ownAddress, defaultInterface string) netip.Addr {
	for _, a := range own {
		if len(own) == 1 || a.interfaceName == defaultInterface {
			return a.Addr
		}
	}
	return netip.Addr{}
}

// addressesOf returns the IPv4 addresses of the running interfaces that other machines can use, as far as they are known.
func addressesOf(interfaces []net.Interface) (own []ownAddress) {
	for _, in := range interfaces {
		if in.Flags&net.FlagRunning == 0 {
			continue
		}
		all, _ := in.Addrs()
		for _, a := range all {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() && p.Addr().IsGlobalUnicast() {
				own = append(own, ownAddress{p.Addr(), in.Name})
			}
		}
	}
	return own
}

// isAssigned reports whether an interface of this machine has an address. It returns true if that is unknown.
func isAssigned(ip netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}

// awaitNewAddress waits until the machine has lost an address, and find returns another usable one. It returns false if ctx ends
// first. While the machine has the address, it makes no requests.
func awaitNewAddress(
	ctx context.Context, old netip.Addr, interval time.Duration, has func(netip.Addr) bool, find func() (netip.Addr, error),
) (netip.Addr, bool) {
	for pause.For(ctx, interval) {
		if has(old) {
			continue
		}
		// The heartbeats report errors. Without any route, the result is the loopback address.
		if ip, err := find(); err == nil && ip != old && reachable(ip) {
			return ip, true
		}
	}
	return netip.Addr{}, false
}

// reachable reports whether other machines can use an address.
func reachable(ip netip.Addr) bool { return !ip.IsLoopback() && ip.Zone() == "" }

// routeTo returns the source address for packets to the members. Connecting a UDP socket only chooses a route, and sends
// nothing.
func routeTo(ctx context.Context, members []*pb.Member) netip.Addr {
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
			if reachable(ip) {
				return ip
			}
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}
