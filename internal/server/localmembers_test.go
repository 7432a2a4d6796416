package server

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// runDefault starts a server without any setting for members, but at other ports than the
// default ones.
func runDefault(t *testing.T, dir string) *running {
	t.Helper()
	settings := parse(t, dir)
	address := port.Free(t)
	for _, urls := range [][]string{settings.ListenPeerURLs.Strings(), settings.InitialAdvertisePeerURLs.Strings()} {
		for _, u := range urls {
			if !strings.HasSuffix(u, "://localhost:2380") {
				t.Fatalf("a default server has the peer URL %s", u)
			}
		}
	}
	for i := range settings.ListenPeerURLs {
		settings.ListenPeerURLs[i].Host = address
	}
	settings.InitialAdvertisePeerURLs[0].Host = address
	settings.InitialCluster[0].PeerURLs = settings.InitialAdvertisePeerURLs.Strings()
	return start(t, settings)
}

// Members on the same machine join a default server with and without TLS.
func TestLocalMembers_Join(t *testing.T) {
	for name, join := range map[string]func(t *testing.T, first *running, address string) []string{
		"added without TLS": func(t *testing.T, first *running, address string) []string {
			_, err := first.connect("").MemberAdd(t.Context(), []string{"http://" + address})
			must(t, err)
			return []string{"--listen-peer-urls=http://" + address, "--initial-cluster-state=existing",
				"--initial-cluster=m1=http://" + first.peerAddress() + ",m2=http://" + address}
		},
		"without a token": func(t *testing.T, first *running, address string) []string {
			return []string{"--listen-peer-urls=http://" + address, "--join=" + first.peerAddress()}
		},
		"with a token": func(t *testing.T, first *running, address string) []string {
			return []string{"--listen-peer-urls=https://" + address, "--join=" + first.peerAddress(),
				"--join-token=" + first.ca().NewJoinToken(time.Now().Add(time.Minute)).String()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			first := runDefault(t, dir+"/m1")
			clients := []string{"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0"}
			run(t, dir+"/m2", append(clients, join(t, first, port.Free(t))...)...)
			root := first.connect("")
			wait.For(t, "two voters that write", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				members, err := root.MemberList(ctx)
				if err != nil || len(members.Members) != 2 || members.Members[0].IsLearner || members.Members[1].IsLearner {
					return false
				}
				_, err = root.Put(ctx, "a", "b")
				return err == nil
			})
		})
	}
}

// A default server that 0b320a4 bootstrapped has an https URL, which members without a certificate reach.
func TestLocalMembers_JoinAtSecureURL(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	first := runDefault(t, dir+"/m1")
	root := first.connect("")
	list, err := root.MemberList(t.Context())
	must(t, err)
	_, err = root.MemberUpdate(t.Context(), list.Members[0].ID, []string{"https://" + first.peerAddress()})
	must(t, err)
	run(t, dir+"/m2", "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
		"--listen-peer-urls=http://"+port.Free(t), "--join="+first.peerAddress())
	wait.For(t, "a write of two voters", func() bool {
		list, err := root.MemberList(t.Context())
		if err != nil || len(list.Members) != 2 || list.Members[0].IsLearner || list.Members[1].IsLearner {
			return false
		}
		_, err = root.Put(t.Context(), "a", "b")
		return err == nil
	})
}

func TestLocalMembers_OnlyLocal(t *testing.T) {
	testenv.Parallel(t)
	first := runDefault(t, t.TempDir()+"/m1")
	r, err := http.Get("http://" + first.peerAddress() + "/version")
	must(t, err)
	defer r.Body.Close()
	if body, err := io.ReadAll(r.Body); err != nil || r.StatusCode != http.StatusOK {
		t.Errorf("%d %s, %v", r.StatusCode, body, err)
	}
	_, err = first.connect("").MemberAdd(t.Context(), []string{"http://10.0.0.2:2380"})
	if err == nil || !strings.Contains(err.Error(), fault.MemberURLsClear.Text) || !strings.Contains(err.Error(), "kvorum join-token") {
		t.Errorf("a member on another machine without TLS: %v", err)
	}
	for address, want := range map[string]bool{"127.0.0.1": true, "::1": true, "10.0.0.1": false} {
		conn := localConn{local: &net.TCPAddr{IP: net.ParseIP(address)}}
		if got := verifyMember(conn, 1, true) == nil; got != want {
			t.Errorf("a member without a certificate at %s is accepted: %v", address, got)
		}
		if verifyMember(tls.Server(conn, new(tls.Config)), 1, false) == nil {
			t.Errorf("a member without a certificate at %s is accepted where the peer port requires TLS", address)
		}
	}
}

// localConn has nothing but a local address.
type localConn struct {
	net.Conn
	local net.Addr
}

func (c localConn) LocalAddr() net.Addr { return c.local }
