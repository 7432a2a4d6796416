package listen

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/authority"
)

func TestCredentials_RevocationListClosesConnections(t *testing.T) {
	ca, crl := authority.New(t, "ca"), filepath.Join(t.TempDir(), "crl")
	revoke := func(pairs ...authority.Pair) {
		must(t, os.WriteFile(crl, ca.Revoke(time.Now().Add(time.Hour), pairs...), 0o600))
	}
	revoke()
	cert, key := ca.Issue("server").Files(t)
	credentials, err := TLS{CertFile: cert, KeyFile: key, TrustedCAFile: ca.File(), CRLFile: crl}.Load()
	must(t, err)
	l, err := Listen(t.Context(), []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}, Options{Credentials: credentials})
	must(t, err)
	defer l.Close()
	connect := func(p authority.Pair) (client, accepted net.Conn) {
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		must(t, err)
		config := credentials.Client()
		config.GetClientCertificate, config.Certificates = nil, []tls.Certificate{pair}
		client, err = tls.Dial("tcp", l.Addr().String(), config)
		must(t, err)
		accepted, err = l.Accept()
		must(t, err)
		t.Cleanup(func() { client.Close(); accepted.Close() })
		return client, accepted
	}
	alice := ca.Issue("alice")
	revoked, _ := connect(alice)
	_, kept := connect(ca.Issue("bob"))

	revoke(alice)
	credentials.Reload()
	must(t, revoked.SetReadDeadline(time.Now().Add(time.Minute)))
	if _, err := io.ReadAll(revoked); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection of the revoked certificate is open")
	}
	if open := credentials.Connections(); len(open) != 1 || open[0].Certificate.Subject.CommonName != "bob" {
		t.Errorf("open connections: %v", open)
	}
	kept.Close()
	if open := credentials.Connections(); len(open) != 0 {
		t.Errorf("closed connections are listed: %v", open)
	}
}
