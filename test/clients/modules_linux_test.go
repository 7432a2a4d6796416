//go:build process

package clients

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testNodeModules runs a CommonJS program against a server that responds with the name in the client's certificate.
func testNodeModules(t *testing.T, in installation) {
	ca, roots := authority.New(t, "ca"), x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.TLS.PeerCertificates[0].Subject.CommonName) // the program checks it
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // one handshake must fail
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Issue("server").TLS(t)}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots}
	server.StartTLS()
	defer server.Close()
	dir, pair := t.TempDir(), ca.Issue("node")
	write := func(name string, content []byte) string { return cluster.WriteFile(t, dir, name, string(content)) }
	run(t, dir, "node", in.path("modules.cjs"), server.URL, write("ca.pem", ca.PEM), write("cert.pem", pair.Cert), write("key.pem", pair.Key))
}
