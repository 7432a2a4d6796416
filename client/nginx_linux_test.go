//go:build process

package client_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// By default, nginx ends a stream after a request body of 1 MiB. The calls of this test have more than that together.
func TestCallStream_IsNotUsedBehindNginx(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("nginx"); err != nil {
		testenv.Missing(t, "nginx is not installed")
	}
	member := strings.TrimPrefix(kvorumtest.Start(t, 1).Endpoints()[0], "http://")
	dir, front := t.TempDir(), port.Free(t)
	configuration := fmt.Sprintf(`daemon off; master_process off; pid %[1]s/pid; error_log stderr crit; events {}
http {
	access_log off;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	server { listen %[2]s http2; location / { grpc_pass %[3]s; } }
}`, dir, front, member)
	file := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(file, []byte(configuration), 0o600); err != nil {
		t.Fatal(err)
	}
	nginx := exec.CommandContext(t.Context(), "nginx", "-e", "stderr", "-c", file)
	nginx.Stderr = t.Output()
	if err := nginx.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nginx.Wait() })
	wait.For(t, "nginx listens", func() bool {
		conn, err := net.Dial("tcp", front)
		return err == nil && conn.Close() == nil
	})

	address, streams := countStreams(t, front)
	requireUnaryCalls(t, newClient(t, client.Config{Endpoints: []string{address}}), streams, 9)
}
