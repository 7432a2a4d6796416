package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
)

// openGuests gives clients of the v2 API without credentials the rights for /a/.
func openGuests(t *testing.T, address string) {
	t.Helper()
	putRole(t, address, `{"role":"guest","permissions":{"kv":{"read":["/a/*"],"write":["/a/*"]}}}`)
}

func putRole(t *testing.T, address, guest string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+address+"/v2/auth/roles/guest", strings.NewReader(guest))
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth("root", "rootpw")
	if status, body := send(t, http.DefaultClient, r); status >= 300 {
		t.Fatalf("%d %s", status, body)
	}
}

func send(t *testing.T, c *http.Client, r *http.Request) (int, string) {
	t.Helper()
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// On one connection, each request has its own credentials.
func TestV2Auth_RequestsOfOneConnection(t *testing.T) {
	testenv.Parallel(t)
	address, _ := secured(t)
	openGuests(t, address)
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	responses := bufio.NewReader(conn)
	for _, c := range []struct {
		path, header string
		status       int
	}{
		{"/a/none", "", 404},
		{"/b", "", 401},
		{"/b", "Authorization: Basic cm9vdDpyb290cHc=\r\n", 404}, // root:rootpw
		{"/b", "", 401},
		{"/a/none", "authorization: Basic cm9vdDp4\r\n", 401},
		{"/a/none", "", 404},
	} {
		fmt.Fprintf(conn, "GET /v2/keys%s HTTP/1.1\r\nHost: %s\r\n%s\r\n", c.path, address, c.header)
		r, err := http.ReadResponse(responses, nil)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, r.Body)
		r.Body.Close()
		if r.StatusCode != c.status {
			t.Errorf("%s with %q: %s, want %d", c.path, c.header, r.Status, c.status)
		}
	}
}

// Streams of guests and users end when their rights do.
func TestV2Auth_RevokedWait(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	openGuests(t, address)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wait := func(user, password string) *bufio.Reader {
		t.Helper()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/v2/keys/a/?wait=true&stream=true&recursive=true", nil)
		if err != nil {
			t.Fatal(err)
		}
		if user != "" {
			r.SetBasicAuth(user, password)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatal(resp, err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return bufio.NewReader(resp.Body)
	}
	guest, bob := wait("", ""), wait("bob", "bobpw")
	put := func(key string) {
		t.Helper()
		if _, err := root.Put(t.Context(), key, "v"); err != nil {
			t.Fatal(err)
		}
	}
	receives := func(name string, r *bufio.Reader, want string) {
		t.Helper()
		if line, err := r.ReadString('\n'); !strings.Contains(line, want) || (want == "") != (err == io.EOF) {
			t.Errorf("%s receives %q (%v), want %q", name, line, err, want)
		}
	}
	put("/a") // a file in place of the directory, which neither may read
	if _, err := root.Delete(t.Context(), "/a"); err != nil {
		t.Fatal(err)
	}
	put("/a/1")
	receives("guest", guest, `"key":"/a/1"`)
	receives("bob", bob, `"key":"/a/1"`)
	putRole(t, address, `{"role":"guest","revoke":{"kv":{"read":["/a/*"]}}}`)
	receives("guest", guest, "")
	put("/a/2")
	receives("bob", bob, `"key":"/a/2"`)
	if _, err := root.UserChangePassword(t.Context(), "bob", "new"); err != nil {
		t.Fatal(err)
	}
	receives("bob", bob, "")
}

// The common name of a client certificate is a user if it exists.
func TestV2Auth_Certificates(t *testing.T) {
	testenv.Parallel(t)
	ca := authority.New(t, "clients")
	cert, key := ca.Issue("server").Files(t)
	address := startServer(t, "https", "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+ca.File(), "--client-cert-auth")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	request := func(user, method, path, body string) int {
		t.Helper()
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{ca.Issue(user).TLS(t)}}}
		defer transport.CloseIdleConnections()
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+address+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		status, _ := send(t, &http.Client{Transport: transport}, r)
		return status
	}
	for _, c := range []struct {
		user, method, path, body string
		status                   int
	}{
		{"any", "PUT", "/v2/auth/users/root", `{"user":"root","password":"pw"}`, 201},
		{"any", "PUT", "/v2/auth/roles/guest", `{"role":"guest","permissions":{"kv":{"read":["/open"]}}}`, 201},
		{"any", "PUT", "/v2/auth/users/alice", `{"user":"alice","password":"pw"}`, 201},
		{"any", "PUT", "/v2/auth/enable", "", 200},
		{"any", "PUT", "/v2/keys/open", "value=1", 401},
		{"root", "PUT", "/v2/keys/open", "value=1", 201},
		{"any", "GET", "/v2/keys/open", "", 200},
		{"alice", "GET", "/v2/keys/open", "", 401}, // a user does not have the rights of guests
		{"any", "GET", "/v2/auth/users", "", 401},
		{"root", "GET", "/v2/auth/users", "", 200},
	} {
		if status := request(c.user, c.method, c.path, c.body); status != c.status {
			t.Errorf("%s by %s: %d, want %d", c.path, c.user, status, c.status)
		}
	}
}
