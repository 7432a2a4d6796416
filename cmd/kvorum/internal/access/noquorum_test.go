package access

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/certificate"
)

// On the machine of a member that has no quorum, commands get a certificate for their user. With a quorum, passwords work.
func TestCertify_OnlyWithoutQuorum(t *testing.T) {
	state := t.TempDir()
	t.Setenv("XDG_STATE_HOME", state)
	dataDir := filepath.Join(state, "kvorum", "m1")
	if err := os.MkdirAll(dataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dataDir, "identity.json"), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	a, err := certificate.CreateAuthority(certificate.Dir(dataDir), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if err := a.RenewMember(certificate.Member{ID: 1, Hosts: []string{"127.0.0.1"}, PeerURLs: []string{"https://127.0.0.1:2380"}}, time.Now()); err != nil {
		t.Fatal(err)
	}
	own, err := tls.LoadX509KeyPair(a.MemberFile(), a.MemberFile())
	if err != nil {
		t.Fatal(err)
	}
	for _, healthy := range []string{"true", "false"} {
		member := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !slices.Contains(r.URL.Query()["exclude"], "NOSPACE") { // the store is full, which is not a lost quorum
				io.WriteString(w, `{"health":"false","reason":"ALARM NOSPACE"}`)
				return
			}
			io.WriteString(w, `{"health":"`+healthy+`"}`)
		}))
		member.TLS = &tls.Config{Certificates: []tls.Certificate{own}}
		member.StartTLS()
		dir := t.TempDir()
		endpoint := certify(t.Context(), "root", dir, member.Listener.Addr().String())
		member.Close()
		_, failed := tls.LoadX509KeyPair(filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key"))
		if wanted := healthy == "false"; (endpoint == member.URL) != wanted || (failed == nil) != wanted {
			t.Errorf("healthy is %s: %q, %v", healthy, endpoint, failed)
		}
	}
}
