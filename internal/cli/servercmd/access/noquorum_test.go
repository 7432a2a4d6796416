package access

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
)

// localMember creates a data directory in the default location, and returns the certificate of its member.
func localMember(t *testing.T) tls.Certificate {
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
	return own
}

// On the machine of a member that has no quorum, commands get a certificate for their user. With a quorum, passwords work.
func TestCertify_OnlyWithoutQuorum(t *testing.T) {
	own := localMember(t)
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
		login := certify(t.Context(), "root", []string{member.Listener.Addr().String()})
		member.Close()
		certified := login != nil && login.Endpoint == member.URL && login.TLS.Certificates[0].Leaf.Subject.CommonName == "root"
		if wanted := healthy == "false"; certified != wanted || (login != nil) != wanted {
			t.Errorf("healthy is %s: %+v", healthy, login)
		}
	}
}

// A member on this machine must not replace the one that the user has named, which may belong to another cluster.
func TestCertify_KeepsToTheNamedMember(t *testing.T) {
	own := localMember(t)
	start := func(healthy string, secure bool) *httptest.Server {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, `{"health":"`+healthy+`"}`)
		}))
		t.Cleanup(s.Close)
		if secure {
			s.TLS = &tls.Config{Certificates: []tls.Certificate{own}}
			s.StartTLS()
		} else {
			s.Start()
		}
		return s
	}
	isolated, down := start("false", true), start("true", true)
	down.Close()
	_, port, _ := net.SplitHostPort(isolated.Listener.Addr().String())
	for _, tt := range []struct{ story, endpoints, want string }{
		{"the named member is down", "https://127.0.0.2:" + port, ""},
		{"the second one has a quorum", "https://127.0.0.2:" + port + "," + start("true", true).URL, ""},
		{"it has a quorum and no TLS", "127.0.0.2:" + port + "," + start("true", false).URL, ""},
		{"the first one is cut off", isolated.URL + "," + start("true", true).URL, ""},
		{"the second one has no quorum", down.URL + "," + isolated.URL, isolated.URL},
	} {
		got := ""
		if login := certify(t.Context(), "root", strings.Split(tt.endpoints, ",")); login != nil {
			got = login.Endpoint
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.story, got, tt.want)
		}
	}
}
