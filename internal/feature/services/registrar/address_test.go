package registrar

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// memberConn is a connection from a local address, whose member advertises a URL.
type memberConn struct {
	grpc.ClientConnInterface
	local      netip.Addr
	advertised string
}

func (c memberConn) Invoke(_ context.Context, _ string, _, response any, options ...grpc.CallOption) error {
	response.(*pb.MemberListResponse).Members = []*pb.Member{{ClientURLs: []string{c.advertised}}}
	for _, o := range options {
		if used, ok := o.(grpc.PeerCallOption); ok {
			used.PeerAddr.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.local, 40000))
		}
	}
	return nil
}

func checkLocalAddress(t *testing.T, local, advertised, want string) {
	t.Helper()
	got, err := localAddress(t.Context(), memberConn{local: netip.MustParseAddr(local), advertised: advertised}, time.Minute)
	if err != nil || got.String() != want {
		t.Errorf("from %s to a member that advertises %s: got %v, %v, want %s", local, advertised, got, err, want)
	}
}

func TestLocalAddress_IsThatOfTheWorkingConnection(t *testing.T) {
	for _, advertised := range []string{"http://127.0.0.1:2379", "http://0.0.0.0:2379"} {
		checkLocalAddress(t, "192.0.2.7", advertised, "192.0.2.7")
		checkLocalAddress(t, "::ffff:192.0.2.7", advertised, "192.0.2.7")
		checkLocalAddress(t, "2001:db8::7", advertised, "2001:db8::7")
	}
	checkLocalAddress(t, "127.0.0.1", "http://127.0.0.1:2379", "127.0.0.1")
	checkLocalAddress(t, "fe80::7%eth0", "http://127.0.0.1:2379", "127.0.0.1")
}

// The member advertises an address of this machine, so the route to it begins there. No packet is sent.
func TestLocalAddress_BehindALocalProxyIsThatOfTheRoute(t *testing.T) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, addr := range all {
		if own, ok := addr.(*net.IPNet); ok && own.IP.To4() != nil && own.IP.IsGlobalUnicast() {
			for _, proxy := range []string{"127.0.0.1", "192.0.2.7"} {
				checkLocalAddress(t, proxy, "http://"+own.IP.String()+":2379", own.IP.String())
			}
			return
		}
	}
	t.Skip("this machine has only loopback addresses")
}

func TestAwaitNewAddress_AsksOnlyAfterTheLossAndSkipsLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, found := time.Now(), []string{"192.0.2.7", "127.0.0.1", "an error", "192.0.2.8"}
		has := func(netip.Addr) bool { return time.Since(began) <= time.Minute }
		got, _ := awaitNewAddress(t.Context(), netip.MustParseAddr(found[0]), time.Second, has, func() (netip.Addr, error) {
			next := found[0]
			found = found[1:]
			return netip.ParseAddr(next)
		})
		if got.String() != "192.0.2.8" || time.Since(began) != 64*time.Second {
			t.Errorf("got %v after %v", got, time.Since(began))
		}
	})
}

func TestLocalAddress_BesideAMemberWithAWildcardIsTheMainOneOfTheMachine(t *testing.T) {
	interfaces, _ := net.Interfaces()
	want := cmp.Or(mainAddress(addressesOf(interfaces), netaddr.DefaultInterface()), netip.MustParseAddr("127.0.0.1"))
	checkLocalAddress(t, "127.0.0.1", "http://0.0.0.0:1", want.String())
}

func TestMainAddress_IsTheOnlyOneOrThatOfTheDefaultRoute(t *testing.T) {
	bridge, cable := ownAddress{netip.MustParseAddr("198.51.100.1"), "docker0"}, ownAddress{netip.MustParseAddr("192.0.2.7"), "eth0"}
	both := []ownAddress{bridge, cable}
	if mainAddress(both, "eth0") != cable.Addr || mainAddress(both[1:], "") != cable.Addr || mainAddress(both, "").IsValid() {
		t.Errorf("got %v, %v and %v", mainAddress(both, "eth0"), mainAddress(both[1:], ""), mainAddress(both, ""))
	}
}
