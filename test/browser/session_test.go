package browser

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/golang-jwt/jwt/v5"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/kvorumtest"
)

// withCertificate returns the URL of a proxy that presents a client certificate to a member. Headless Chromium could
// present one itself only with a policy for the whole machine.
func withCertificate(t *testing.T, member string, ca *authority.Authority, name string) string {
	target, err := url.Parse(member)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{ca.Issue(name).TLS(t)}}}
	t.Cleanup(transport.CloseIdleConnections)
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.Transport = transport
	s := httptest.NewServer(forward)
	t.Cleanup(s.Close)
	return s.URL
}

func TestSignIn_ByClientCertificate(t *testing.T) {
	ca := authority.New(t, "clients")
	cert, key := ca.Issue("member").Files(t)
	server, err := kvorum.Start(t.Context(), kvorum.Config{
		Temporary: true, ListenClientURLs: []string{"https://127.0.0.1:0"},
		Flags: []string{"--cert-file=" + cert, "--key-file=" + key, "--trusted-ca-file=" + ca.File(), "--client-cert-auth", "--unsafe-no-fsync"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	put(t, server.Client(), "/config/colour", "blue", "/secret/token", "1")
	enableAuth(t, server.Client())
	as := func(name string) *page {
		return open(t, withCertificate(t, server.ClientURLs()[0], ca, name), "#/keys/config/colour")
	}

	p := as("kim")
	p.sees("kim has read-only access")
	p.address("#/keys/secret/token")
	p.sees("kim does not have permission to read this key")
	p.click("kim, settings")
	p.click("Sign out")
	p.sees("Your client certificate signs you in as kim.")

	p = as("root")
	p.edit("green")
	p.click("Save")
	p.sees("Saved Undo")
	p.click("History")
	p.sees("Changed by root")

	p = as("stranger")
	p.await("a denial", "/permission/.test(document.body.innerText)")
	p.seesNo("green")
}

// expireToken replaces the token in the session cookie with one that differs only in its end, which is in a second.
// A short lifetime of all tokens would also end the sessions that the test still needs.
func (p *page) expireToken(secret []byte) {
	p.t.Helper()
	stored, err := chromedp.Call(p.ctx, network.GetCookies, network.GetCookiesParams{})
	if err != nil || len(stored.Cookies) != 1 {
		p.t.Fatalf("the cookies are %v: %v", stored.Cookies, err)
	}
	claims := jwt.MapClaims{}
	if _, err := jwt.ParseWithClaims(stored.Cookies[0].Value, claims, func(*jwt.Token) (any, error) { return secret, nil }); err != nil {
		p.t.Fatal(err)
	}
	claims["exp"] = time.Now().Add(time.Second).Unix()
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString(secret)
	if err != nil {
		p.t.Fatal(err)
	}
	cookie := network.SetCookieParams{Name: stored.Cookies[0].Name, Value: token, URL: p.url, Path: "/"}
	if _, err := chromedp.Call(p.ctx, network.SetCookie, cookie); err != nil {
		p.t.Fatal(err)
	}
	p.sees("The session has expired.")
}

func TestSession_ContinuesAfterAnExpiredToken(t *testing.T) {
	secret, file := []byte(rand.Text()+rand.Text()), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, secret, 0o600); err != nil {
		t.Fatal(err)
	}
	cluster := kvorumtest.Start(t, 1, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key="+file)
	past := fmt.Sprint("?rev=", put(t, cluster.Client(), "/config/colour", "blue", "/other/size", "large"))
	enableAuth(t, cluster.Client())
	root, err := clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints(), Username: "root", Password: "rootpw"})
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")
	p.signIn("root")

	p.edit("green")
	p.expireToken(secret)
	p.signIn("root")
	p.click("Save")
	p.sees("Saved Undo")
	expect(t, root, "/config/colour", "green", 2)

	// What a page could not load without a session, it loads after the login. No new revision prompts that in the past.
	for _, view := range []struct{ address, text string }{{"#/keys/other/", "size large"}, {"#/keys/other/size", "large"}} {
		p.address("#/locks")
		p.expireToken(secret)
		p.address(view.address + past)
		p.sees("This could not be loaded")
		p.signIn("root")
		p.sees(view.text)
		p.seesNo("ould not be loaded")
	}

	p.expireToken(secret)
	p.address("#/live")
	p.sees("The connection was lost.")
	p.signIn("root")
	put(t, root, "/config/colour", "mauve")
	p.sees("mauve")
	p.seesNo("The connection was lost.")
}
