package cli

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestExplain_NamesTheTimeoutOfALogin(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	a := &App{}
	a.DialTimeout, a.CommandTimeout = 2*time.Second, 20*time.Second
	cfg := clientv3.Config{Endpoints: []string{silent.Addr().String()}, Username: "root"}
	hint := a.Explain(t.Context(), cfg, context.DeadlineExceeded).Hint
	if !strings.Contains(hint, "requires a quorum") || !strings.Contains(hint, "--dial-timeout (2s)") || strings.Contains(hint, "within 20s") {
		t.Error(hint)
	}
}

func TestExplain_NamesFailedLoginsOnlyWithAQuorum(t *testing.T) {
	for _, tt := range []struct {
		health string
		err    error
		want   bool
	}{
		{`{"health":"true"}`, context.DeadlineExceeded, true},
		{`{"health":"true"}`, status.Error(codes.Unknown, "etcdserver: too many requests"), true},
		{`{"health":"false","reason":"RAFT NO LEADER"}`, context.DeadlineExceeded, false},
		{`{"health":"false","reason":"RANGE ERROR:etcdserver: request timed out"}`, context.DeadlineExceeded, false},
	} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, tt.health)
		}))
		defer member.Close()
		cfg := clientv3.Config{Endpoints: []string{member.Listener.Addr().String()}, Username: "root"}
		hint := new(App).Explain(t.Context(), cfg, tt.err).Hint
		if strings.Contains(hint, "old password") != tt.want || !tt.want && strings.Contains(hint, "--dial-timeout") {
			t.Errorf("%s, %v: %s", tt.health, tt.err, hint)
		}
	}
}

func TestConfigWithoutQuorum_KeepsHTTPSEndpoints(t *testing.T) {
	a, cmd := new(App), new(cobra.Command)
	a.Register(cmd.PersistentFlags())
	cmd.SetErr(io.Discard)
	a.User, a.Endpoints = "root:pw", []string{"https://m1:2379", "http://localhost:2379", "https://m2:2379", "https://m3:2379"}
	a.Hooks.CertificateLogin = func(context.Context, *Globals) *CertificateLogin {
		return &CertificateLogin{Endpoint: "https://m2:2379", TLS: new(tls.Config)}
	}
	cfg, err := a.ConfigWithoutQuorum(cmd)
	if want := []string{"https://m2:2379", "https://m1:2379", "https://m3:2379"}; err != nil || !slices.Equal(cfg.Endpoints, want) {
		t.Errorf("got %v, %v, want %v", cfg.Endpoints, err, want)
	}
}
