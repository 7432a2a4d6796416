package server

import (
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

// A member whose peer port accepts TLS only does not dial others in clear text.
// While a cluster changes to TLS, its members listen on both.
func TestPeerDialer_RefusesClearText(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	urls := func(texts ...string) (all config.URLs) {
		for _, text := range texts {
			u, err := url.Parse(text)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, *u)
		}
		return all
	}
	for _, tt := range []struct {
		listen config.URLs
		ok     bool
	}{
		{urls("http://a:1"), true},
		{urls("http://a:1", "https://a:2"), true},
		{urls("https://a:2"), false},
	} {
		conn, err := newPeerDialer(&config.Server{ListenPeerURLs: tt.listen}, &listeners{dial: new(net.Dialer).DialContext})(t.Context(), "http://"+l.Addr().String())
		if err == nil {
			conn.Close()
		}
		if tt.ok != (err == nil) || !tt.ok && !strings.Contains(err.Error(), "does not use TLS") {
			t.Errorf("%v: %v", tt.listen.Strings(), err)
		}
	}
}
