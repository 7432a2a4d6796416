package bootstrap

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

// Members are replaced one after the other by those of a new cluster, at the same addresses.
func TestBootstrapCluster_InPlaceOfARunningCluster(t *testing.T) {
	for _, tt := range []struct {
		name, own, running string
		refused            bool
	}{
		{"with a token of its own", "new", "old", false},
		{"with the same token", "old", "old", true},
		{"without a token", config.DefaultToken, "old", true},
		{"of an older version", "new", "", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set(clusterHeader, "1")
				if tt.running != "" {
					w.Header().Set(tokenHeader, url.QueryEscape(tt.running))
				}
				io.WriteString(w, `[{"id": 2, "name": "m2", "peerURLs": ["http://127.0.0.1:2"]}]`)
			}))
			defer old.Close()
			s, _, err := config.Parse([]string{
				"--name=m1", "--data-dir=d", "--initial-cluster-token=" + tt.own, "--initial-cluster=m1=http://127.0.0.1:1,m2=" + old.URL,
			}, nil, "etcd")
			if err != nil {
				t.Fatal(err)
			}
			dial := func(ctx context.Context, address string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(address, "http://"))
			}
			_, first, err := bootstrapCluster(t.Context(), s, peerClient{dial, otherInitialPeerURLs(s)}, slog.New(slog.DiscardHandler))
			if (err != nil) != tt.refused || err == nil && len(first.Members) != 2 {
				t.Errorf("%d initial members, %v", len(first.Members), err)
			}
		})
	}
}
