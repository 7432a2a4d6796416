package discovery

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestHTTP_FollowsRedirectsOnTheSameHost(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch to := r.URL.Query().Get("to"); {
		case !strings.HasPrefix(r.Host, "shop.example") || r.Header.Get("Authorization") != "secret":
			w.WriteHeader(http.StatusForbidden)
		case to != "":
			http.Redirect(w, r, to, http.StatusMovedPermanently)
		case r.URL.Path == "/loop":
			http.Redirect(w, r, "/loop", http.StatusFound)
		case r.URL.Path != "/up" || r.TLS != nil && r.TLS.ServerName != "shop.example":
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()
	header, err := ParseHeaders([]string{"host: shop.example", "Authorization:secret"})
	if err != nil {
		t.Fatal(err)
	}
	const down = "status 503 after a redirect to /down"
	secureByName := strings.Replace(secure.URL, "127.0.0.1", "shop.example", 1)
	for to, want := range map[string]string{
		"/up": "<nil>", "/down?key=secret": down, "/loop": "more than 10 redirects",
		plain.URL + "/down": down, "http://shop.example/down": down, "http://shop.example/up": "<nil>",
		secure.URL + "/down": down, secureByName + "/down": down, secureByName + "/up": "<nil>",
		strings.Replace(plain.URL, "127.0.0.1", "localhost", 1) + "/down": "<nil>, one warning",
	} {
		warnings := ""
		warn := func(string) { warnings += ", one warning" }
		c, err := ParseCheck(plain.URL+"/?to="+url.QueryEscape(to),
			CheckOptions{Header: header, Insecure: true, Redirects: true, Warn: warn})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if got := fmt.Sprint(c.Run(t.Context())) + warnings; got != want {
				t.Errorf("a redirect to %s: %s, want %s", to, got, want)
			}
		}
	}
}

func FuzzParseHeaders(f *testing.F) {
	for _, text := range []string{"Host: a:80", "Host:", "a b: c", "A: b\r\nC: d", "A", "X-Empty:"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		header, _ := ParseHeaders([]string{text})
		for name, values := range header {
			if name == "" || strings.ContainsAny(name, " :\r\n") || strings.ContainsAny(values[0], "\r\n") {
				t.Errorf("accepted %q", text)
			}
		}
	})
}
