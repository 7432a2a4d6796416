package server

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestRollout_EndsWhenARevocationListNamesItsAuthor(t *testing.T) {
	testenv.Full(t)
	testenv.Parallel(t)
	ca, crl := authority.New(t, "ca"), filepath.Join(t.TempDir(), "crl")
	revoke := func(pairs ...authority.Pair) {
		must(t, os.WriteFile(crl, ca.Revoke(time.Now().Add(time.Hour), pairs...), 0o600))
	}
	revoke()
	cert, key := ca.Issue("server").Files(t)
	address := startServer(t, "https", "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+ca.File(),
		"--client-cert-auth", "--client-crl-file="+crl)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	// Each client keeps its connection, so no handshake makes the server read the list again.
	as := func(pair authority.Pair) func(method, path, body string) string {
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair.TLS(t)}}}
		t.Cleanup(transport.CloseIdleConnections)
		return func(method, path, body string) string {
			r, err := http.NewRequestWithContext(t.Context(), method, "https://"+address+"/api/v1/"+path, strings.NewReader(body))
			must(t, err)
			r.Header.Set("Content-Type", "application/json")
			status, text := send(t, &http.Client{Transport: transport}, r)
			if status != http.StatusOK {
				t.Fatalf("%s: %d %s", path, status, text)
			}
			return text
		}
	}
	author, other := ca.Issue("alice"), as(ca.Issue("bob"))
	other(http.MethodPost, "folder?prefix=/c/&machine=web1", "")
	as(author)(http.MethodPost, "releases/edit?prefix=/c/&stages=1:manual", `{"key":"L2MvYg==","message":"why"}`)
	revoke(author)
	wait.For(t, "the end of the rollout", func() bool { return strings.Contains(other(http.MethodGet, "releases?prefix=/c/", ""), "revoked") })
}
