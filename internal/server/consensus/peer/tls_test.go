package peer

import (
	"context"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

func TestTLS_RequiresTrustedCertificates(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, w network) {
		trusted, others := authority.New(t, "trusted"), authority.New(t, "others")
		member := func(id uint64, by *authority.Authority) *node {
			cert, key := by.Issue("member").Files(t)
			credentials, err := listen.TLS{
				CertFile: cert, KeyFile: key, TrustedCAFile: trusted.File(), ClientCertAuth: true,
			}.Load()
			must(t, err)
			l, err := listen.Listen(w.ctx, []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}, listen.Options{Credentials: credentials})
			must(t, err)
			n := w.startOn(l, id, machine(70, 3<<20), func(o *Options) {
				o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					address = strings.TrimPrefix(address, "https://")
					raw, err := w.dial(ctx, "tcp", address)
					if err != nil {
						return nil, err
					}
					return resolve.Handshake(ctx, raw, address, credentials.Client())
				}
			})
			n.url = "https://" + l.Addr().String()
			return n
		}
		a, b, other := member(1, trusted), member(2, trusted), member(3, others)
		meet(a, b, other)
		connected(t, a, b)
		for i := range uint64(500) {
			a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, i, make([]byte, 3000))})
			b.p.Send([]*pb.Message{message(pb.MsgApp, b, a, i, make([]byte, 3000))})
		}
		for i := range uint64(500) {
			if x, y := a.next().GetIndex(), b.next().GetIndex(); x != i || y != i {
				t.Fatalf("%d and %d arrive, want %d", x, y, i)
			}
		}
		b.p.Send([]*pb.Message{snapshot(b, a, 1, 1)})
		if !b.snapshotEnd() {
			t.Error(b.log)
		}
		wait.For(t, "the third member has tried", func() bool {
			return other.p.attempts.Load() > 4 || strings.Contains(other.log.String(), "cannot connect")
		})
		if a.p.Connected(3) || other.p.Connected(1) {
			t.Error("a certificate of another authority is accepted")
		}
	})
}

// dialError returns the error with which a member fails to connect to a TLS listener that closes each connection
// after the handshake. The member's certificate is signed by signer, and it sends its hello after calling beforeHello.
func dialError(t *testing.T, trusted, signer *authority.Authority, beforeHello func(net.Conn)) error {
	load := func(by *authority.Authority) *listen.Credentials {
		cert, key := by.Issue("member").Files(t)
		credentials, err := listen.TLS{CertFile: cert, KeyFile: key, TrustedCAFile: trusted.File(), ClientCertAuth: true}.Load()
		must(t, err)
		return credentials
	}
	l, err := listen.Listen(t.Context(), []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}, listen.Options{Credentials: load(trusted)})
	must(t, err)
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer l.Close()
	accepting.Go(func() {
		if c, err := l.Accept(); err == nil {
			c.Close()
		}
	})
	n := kernel(t).start(1, func(o *Options) {
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			c, err := load(signer).Dial(ctx, "tcp", address)
			must(t, err)
			beforeHello(c)
			return c, nil
		}
	})
	_, _, err = n.p.dial(t.Context(), l.Addr().String(), n.p.hello(Urgent, 2))
	return err
}

func TestTLS_BlamesOnlyRejectedCertificates(t *testing.T) {
	trusted, others := authority.New(t, "trusted"), authority.New(t, "others")
	for name, beforeHello := range map[string]func(net.Conn){
		"hello at once": func(net.Conn) {},
		"hello after a reset": func(c net.Conn) {
			wait.For(t, "the reset", func() bool {
				_, err := c.Write([]byte{0})
				return err != nil
			})
		},
	} {
		// Health checks report a certificate problem for each error that contains "tls: ".
		if err := dialError(t, trusted, trusted, beforeHello); err == nil || strings.Contains(err.Error(), "tls: ") {
			t.Errorf("%s, to a member that stops: %v", name, err)
		}
		if err := dialError(t, trusted, others, beforeHello); err == nil || !strings.Contains(err.Error(), "remote error: tls: ") {
			t.Errorf("%s, with a rejected certificate: %v", name, err)
		}
	}
}
