//go:build process

package crash

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A clientRoute is a way to reach the members of a routedCluster. Where it has a choice, it prefers the first member, which
// is the one that fails.
type clientRoute struct {
	name string
	open func(*routedCluster) clusterclient.Config

	onlyFirst bool // it leads to no other member
}

var clientRoutes = []clientRoute{
	{name: "address", open: (*routedCluster).oneAddress, onlyFirst: true},
	{name: "name", open: (*routedCluster).oneName},
	{name: "haproxy-tcp", open: func(c *routedCluster) clusterclient.Config { return c.haproxy(3001, "tcp", "first", "") }},
	{name: "haproxy-h2", open: func(c *routedCluster) clusterclient.Config { return c.haproxy(3002, "http", "roundrobin", "proto h2") }},
	{name: "nginx", open: (*routedCluster).nginx},
	{name: "connect", open: (*routedCluster).connectProxy},
}

func (c *routedCluster) endpoints() (all []string) {
	for _, m := range c.members {
		all = append(all, m.at.address+":2379")
	}
	return all
}

func (c *routedCluster) oneAddress() clusterclient.Config {
	return clusterclient.Config{Endpoints: c.endpoints()[:1]}
}

func (c *routedCluster) oneName() clusterclient.Config {
	var ips []net.IPAddr
	for _, m := range c.members {
		ips = append(ips, net.IPAddr{IP: net.ParseIP(m.at.address)})
	}
	names := resolve.Environment{Hosts: map[string][]net.IPAddr{"members.test": ips}}
	return clusterclient.Config{Endpoints: []string{"members.test:2379"}, Context: resolve.WithEnvironment(context.Background(), names)}
}

// haproxy checks the members, but does not close the connections to one that has failed.
func (c *routedCluster) haproxy(port int, mode, balance, protocol string) clusterclient.Config {
	text := fmt.Sprintf(`global
	nbthread 1
	maxconn 500
listen members
	bind :%d
	mode %s
	balance %s
	option httpchk GET /health
	timeout connect 2s
	timeout check 2s
	timeout client 1h
	timeout server 1h
`, port, mode, balance)
	for i, endpoint := range c.endpoints() {
		text += fmt.Sprintf("\tserver m%d %s %s check check-proto h1 inter 1s fall 2\n", i, endpoint, protocol)
	}
	return clusterclient.Config{Endpoints: []string{c.startBalancer(port, text, "haproxy", "-f")}}
}

// nginx has no active checks, so it keeps sending requests to a frozen member. It needs TLS to accept both versions of HTTP
// on one port.
func (c *routedCluster) nginx() clusterclient.Config {
	p := newPapers(c.t)
	pair := p.Issue("nginx", func(cert *x509.Certificate) { cert.IPAddresses = []net.IP{net.ParseIP(c.balancer.address)} })
	write(c.t, p.file("crt"), pair.Cert)
	write(c.t, p.file("key"), pair.Key)
	text := fmt.Sprintf(`daemon off; master_process off; pid %[1]s/pid; error_log stderr crit; events {}
http {
	access_log off;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	upstream members { server %[2]s; }
	server {
		listen 3003 ssl http2; ssl_certificate %[1]s/crt; ssl_certificate_key %[1]s/key;
		location /api/ { proxy_pass http://members; }
		location / { grpc_pass members; grpc_read_timeout 1h; client_body_timeout 1h; client_max_body_size 0; }
	}
}`, p.dir, strings.Join(c.endpoints(), "; server "))
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(p.PEM)
	return clusterclient.Config{
		Endpoints: []string{"https://" + c.startBalancer(3003, text, "nginx", "-e", "stderr", "-c")},
		TLS:       &tls.Config{RootCAs: trusted},
	}
}

// startBalancer runs a program with the name of its configuration file as the last argument, and returns its address.
func (c *routedCluster) startBalancer(port int, configuration string, argv ...string) string {
	if _, err := exec.LookPath(argv[0]); err != nil {
		testenv.Missing(c.t, "%s is not installed", argv[0])
	}
	file, address := filepath.Join(c.t.TempDir(), "configuration"), fmt.Sprint(c.balancer.address, ":", port)
	write(c.t, file, []byte(configuration))
	p := start(c.t, append(append([]string{"ip", "netns", "exec", c.balancer.space}, argv...), file)...)
	wait.For(c.t, argv[0]+" to listen", func() bool {
		if !p.Running() {
			c.t.Fatalf("%s has exited:\n%s", argv[0], p.Log)
		}
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return address
}

// connectProxy returns all members under names that only an HTTP proxy knows.
func (c *routedCluster) connectProxy() (cfg clusterclient.Config) {
	behind, unreachable := map[string]string{}, map[string][]net.IPAddr{}
	for i, endpoint := range c.endpoints() {
		name := fmt.Sprintf("m%d.test", i)
		behind[name+":2379"], unreachable[name] = endpoint, nil
		cfg.Endpoints = append(cfg.Endpoints, name+":2379")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { tunnel(w, behind[r.Host]) })}
	go func() { _ = server.Serve(listener) }()
	c.t.Cleanup(func() { server.Close() })
	cfg.Context = resolve.WithEnvironment(context.Background(), resolve.Environment{Hosts: unreachable, Proxy: listener.Addr().String()})
	return cfg
}

// tunnel serves a CONNECT request, until either side closes its connection.
func tunnel(w http.ResponseWriter, address string) {
	member, err := net.Dial("tcp", address)
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer member.Close()
	caller, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer caller.Close()
	_, _ = io.WriteString(caller, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(member, caller)
		member.Close()
	}()
	_, _ = io.Copy(caller, member)
}
