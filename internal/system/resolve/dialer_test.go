package resolve

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// greeter is a network in which "member:1" sends "direct", and "proxy:3128" sends a response that depends on the request.
func greeter(reachable bool) Network {
	return func(_ context.Context, _, address string) (net.Conn, error) {
		if address != "proxy:3128" && !reachable {
			return nil, syscall.ECONNREFUSED
		}
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			text := "direct"
			if address == "proxy:3128" {
				text = "HTTP/1.1 407 Proxy Authentication Required\r\n\r\n"
				r, err := http.ReadRequest(bufio.NewReader(server))
				if err == nil && r.Host == "member:1" && r.Header.Get("Proxy-Authorization") == "Basic dTpzZWNyZXQ=" {
					text = "HTTP/1.1 200 OK\r\n\r\nproxied"
				}
			}
			_, _ = io.WriteString(server, text)
		}()
		return client, nil
	}
}

func TestDialer_UsesTheProxyAccordingToTheRoute(t *testing.T) {
	const accepted, rejected = "http://u:secret@proxy:3128", "http://u:wrong@proxy:3128"
	for _, c := range []struct {
		route     Route
		proxy     string
		reachable bool
		want      string
	}{
		{Direct, accepted, false, syscall.ECONNREFUSED.Error()},
		{Proxied, "", true, "direct"},
		{Proxied, accepted, true, "proxied"},
		{Proxied, rejected, true, "dial tcp: the proxy proxy:3128 in HTTPS_PROXY failed: status 407 Proxy Authentication Required"},
		{DirectFirst, accepted, true, "direct"},
		{DirectFirst, rejected, true, "direct"},
		{DirectFirst, accepted, false, "proxied"},
		{DirectFirst, rejected, false, syscall.ECONNREFUSED.Error()},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := NewDialer(WithEnvironment(t.Context(), Environment{Network: greeter(c.reachable), Proxy: c.proxy}))
			var got []byte
			if conn, err := d.Dial(t.Context(), c.route, "tcp", "member:1", time.Second); err != nil {
				got = []byte(err.Error())
			} else {
				got, _ = io.ReadAll(conn)
			}
			if string(got) != c.want {
				t.Errorf("%+v: got %q", c, got)
			}
		})
	}
}

func TestDialer_ReadsTheVariables(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "proxy:3128")
	t.Setenv("NO_PROXY", "near")
	d := NewDialer(t.Context())
	d.environment.Network = func(_ context.Context, _, address string) (net.Conn, error) { return nil, errors.New("at " + address) }
	for address, want := range map[string]string{"far:1": "proxy:3128", "near:1": "near:1", "127.0.0.1:1": "127.0.0.1:1"} {
		if _, err := d.Dial(t.Context(), Proxied, "tcp", address, 0); !strings.HasSuffix(err.Error(), "at "+want) {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestDialer_TriesDemotedAddressesLast(t *testing.T) {
	ips := []net.IPAddr{{IP: net.IPv4(192, 0, 2, 1)}, {IP: net.IPv4(192, 0, 2, 2)}, {IP: net.ParseIP("2001:db8::3")}}
	var d Dialer
	for _, i := range []int{2, 0, 2} {
		d.Demote(&net.TCPAddr{IP: ips[i].IP, Port: 1})
	}
	if got := strings.Join(d.order(ips, "1"), " "); got != "192.0.2.2:1 192.0.2.1:1 [2001:db8::3]:1" {
		t.Errorf("the order is %s", got)
	}
}
