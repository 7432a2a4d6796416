package diagnose

import (
	"crypto/tls"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestSupportBundle_SendsLoginsAsSafelyAsTheUser(t *testing.T) {
	for _, tt := range []struct {
		endpoint string // of the user
		tls      *tls.Config
		member   string
		sent     bool
	}{
		{"https://m1:2379", nil, "https://m2:2379", true},
		{"https://m1:2379", nil, "http://m2:2379", false},
		{"m1:2379", &tls.Config{}, "http://m2:2379", false},
		{"m1:2379", nil, "http://m2:2379", true},
		{"http://m1:2379", nil, "http://m2:2379", true},
	} {
		k := asker{cfg: clientv3.Config{Endpoints: []string{tt.endpoint}, TLS: tt.tls, Token: "token"}}
		if sent := k.tokenFor(tt.member) != ""; sent != tt.sent {
			t.Errorf("%s, with %s: sent %v, want %v", tt.member, tt.endpoint, sent, tt.sent)
		}
	}
}

func TestScrub(t *testing.T) {
	const text = "a\n-----BEGIN EC PRIVATE KEY-----\nMHcCAQEE\n-----END EC PRIVATE KEY-----\nhttps://u:p@h/x?token=abc&y=1 AWS_SECRET_ACCESS_KEY=k b"
	const want = "a\n(private key left out)\nhttps://xxxxx@h/x?token=xxxxx&y=1 AWS_SECRET_ACCESS_KEY=xxxxx b"
	if got := string(scrub([]byte(text))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
