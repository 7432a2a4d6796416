package clientcmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

func TestProbe_ExplainsWhyNoEndpointAnswers(t *testing.T) {
	quiet := log.New(io.Discard, "", 0)
	server := httptest.NewUnstartedServer(nil)
	server.EnableHTTP2 = true
	server.Config.ErrorLog = quiet
	server.StartTLS()
	defer server.Close()
	addr := server.Listener.Addr().String()
	authority := x509.NewCertPool()
	authority.AddCert(server.Certificate())

	strict := httptest.NewUnstartedServer(nil)
	strict.EnableHTTP2 = true
	strict.Config.ErrorLog = quiet
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.StartTLS()
	defer strict.Close()
	strictCA := x509.NewCertPool()
	strictCA.AddCert(strict.Certificate())

	plain := httptest.NewUnstartedServer(nil)
	plain.Config.ErrorLog = quiet
	plain.Start()
	defer plain.Close()

	peers := httptest.NewUnstartedServer(http.NotFoundHandler())
	peers.Config.Protocols = new(http.Protocols)
	peers.Config.Protocols.SetUnencryptedHTTP2(true)
	peers.Start()
	defer peers.Close()

	for _, test := range []struct {
		endpoint string
		config   *tls.Config
		want     string
	}{
		{"127.0.0.1:1", nil, "connection refused"},
		{addr, nil, "requires TLS: use --endpoints=https://" + addr + " and --cacert"},
		{"http://" + addr, nil, "requires TLS"},
		{"https://" + addr, nil, "signed by an unknown CA: add --cacert"},
		{addr, &tls.Config{}, "signed by an unknown CA"},
		{addr, &tls.Config{RootCAs: authority, ServerName: "elsewhere"}, "is not valid for that name"},
		{"https://" + addr, &tls.Config{RootCAs: authority}, ""},
		{strict.Listener.Addr().String(), &tls.Config{RootCAs: strictCA}, "add --cert FILE --key FILE"},
		{"https://" + plain.Listener.Addr().String(), nil, "does not use TLS"},
		{plain.Listener.Addr().String(), nil, ""},
		{"unix:///no/such/socket", nil, "no such file"},
		{"127.0.0.1", nil, "127.0.0.1 is not a valid endpoint: write HOST:PORT"},
		{"tcp://127.0.0.1:2379", nil, "write HOST:PORT, http://HOST:PORT"},
	} {
		hint, open := cli.Probe(context.Background(), test.endpoint, test.config, timeout)
		if !strings.Contains(hint, test.want) || (test.want == "") != (hint == "") {
			t.Errorf("%s: got %q, want %q", test.endpoint, hint, test.want)
		}
		if open != (test.want == "") {
			t.Errorf("%s: open is %v", test.endpoint, open)
		}
	}

	// A server for HTTP without gRPC, such as the peer port of a member.
	code, _, stderr := runCommand("kvorum", "", "get", "a", "--endpoints="+peers.Listener.Addr().String())
	if code != int(exit.Error) || !strings.Contains(stderr, "not a client port") {
		t.Errorf("peer port: exit code %d, %s", code, stderr)
	}

	// The complete command, with the CA certificate in a file.
	file := filepath.Join(t.TempDir(), "ca.pem")
	block := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(file, block, 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr = runCommand("kvorum", "", "get", "a", "--endpoints="+addr, "--command-timeout=300ms")
	if code != int(exit.BadConnection) || !strings.Contains(stderr, "requires TLS") {
		t.Errorf("without --cacert: exit code %d, %s", code, stderr)
	}
	code, _, stderr = runCommand("kvorum", "", "get", "a", "--endpoints=https://"+addr, "--cacert="+file, "--command-timeout=300ms")
	if code != int(exit.Error) || strings.Contains(stderr, "cacert") {
		t.Errorf("with --cacert: exit code %d, %s", code, stderr)
	}
}
