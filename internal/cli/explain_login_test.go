package cli

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestExplain_NamesTheTimeoutOfALogin(t *testing.T) {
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
	rejected := a.Explain(t.Context(), cfg, status.Error(codes.Unknown, "etcdserver: too many requests")).Hint
	for _, text := range []string{hint, rejected} {
		if !strings.Contains(text, "failed logins") {
			t.Errorf("failed logins are not named as a cause: %s", text)
		}
	}
}
