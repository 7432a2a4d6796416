//go:build process

package world

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// A balancer stands for HAProxy or Envoy. It checks /readyz as the manual requires, and chooses the ready members in
// turn. It keeps its connections to a member that has failed, and repeats no request.
type balancer struct {
	*process
	unready [3]atomic.Bool // by the index in memberNames
	turn    atomic.Int64
}

const balancerCheckInterval = 2 * time.Second // also the timeout of a check, and of a dial

func (s schedule) hasBalancer() bool { return s.has(withTCPBalancer) || s.has(withHTTP2Balancer) }

func (w *world) runBalancer(p *process) error {
	listener, err := p.sockets.Listen(p.ctx, "tcp", p.address(clientPort))
	if err != nil {
		return err
	}
	var parts sync.WaitGroup
	defer parts.Wait()
	context.AfterFunc(p.ctx, p.sockets.Kill)
	b := &balancer{process: p}
	for i := range memberNames {
		parts.Go(func() { b.check(i) })
	}
	if w.has(withHTTP2Balancer) {
		return b.forwardRequests(listener)
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		parts.Go(func() { b.forwardConnection(conn) })
	}
}

func (b *balancer) check(member int) {
	c := b.newHTTPClient(b.w.machines[memberNames[member]], "")
	for ok := true; ok; ok = pause.For(b.ctx, balancerCheckInterval) {
		ctx, cancel := context.WithTimeout(b.ctx, balancerCheckInterval)
		_, err := c.call(ctx, "GET /readyz", "")
		cancel()
		b.unready[member].Store(err != nil)
	}
}

// choose returns the address of the next ready member, or "" if there is none.
func (b *balancer) choose() string {
	for range memberNames {
		if i := int(b.turn.Add(1)) % len(memberNames); !b.unready[i].Load() {
			return b.w.machines[memberNames[i]].address(clientPort)
		}
	}
	return ""
}

func (b *balancer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, balancerCheckInterval)
	defer cancel()
	return b.process.dial(ctx, network, address)
}

func (b *balancer) forwardConnection(client net.Conn) {
	defer client.Close()
	member, err := b.dial(b.ctx, "tcp", b.choose())
	if err != nil {
		return
	}
	var upstream sync.WaitGroup
	upstream.Go(func() {
		_, _ = io.Copy(member, client)
		member.Close()
	})
	_, _ = io.Copy(client, member)
	client.Close()
	upstream.Wait()
}

func (b *balancer) forwardRequests(listener net.Listener) error {
	var both, onlyHTTP2 http.Protocols
	both.SetHTTP1(true)
	both.SetUnencryptedHTTP2(true)
	onlyHTTP2.SetUnencryptedHTTP2(true)
	forward := func(t *http.Transport) http.Handler {
		return &httputil.ReverseProxy{
			Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", b.choose() },
			Transport: t, FlushInterval: -1, ErrorLog: log.New(b.w.output(b.name), "", 0),
		}
	}
	plain := forward(&http.Transport{DialContext: b.dial, DisableKeepAlives: true})
	grpc := forward(&http.Transport{
		DialContext: b.dial, Protocols: &onlyHTTP2,
		HTTP2: &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 10 * time.Second},
	})
	server := http.Server{Protocols: &both, ErrorLog: log.New(b.w.output(b.name), "", 0)}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			grpc.ServeHTTP(w, r)
		} else {
			plain.ServeHTTP(w, r)
		}
	})
	return errors.Join(server.Serve(listener), server.Close())
}
