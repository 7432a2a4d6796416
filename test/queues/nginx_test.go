//go:build process && unix

package queues

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// nginx allows 128 streams on a connection by default. This one forwards only gRPC.
const nginxConfiguration = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
	server { listen %s http2; location / { grpc_pass %s; } }
}`

func TestWorker_200LoopsWaitBehindNginx(t *testing.T) {
	const loops = 200
	testenv.Full(t)
	if _, err := exec.LookPath("nginx"); err != nil {
		testenv.Missing(t, "nginx is not installed")
	}
	t.Parallel()
	c, dir, addr := cluster.Start(t, cluster.Options{}), t.TempDir(), port.Free(t)
	must(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, nginxConfiguration, addr, c.Members[0].Addr), 0o600))
	t.Cleanup(cluster.Launch(t, exec.Command("nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")).Child.Stop)
	wait.For(t, "nginx", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})

	took := timeToOccupy(t, c.User().At("http://"+addr).Client(), loops, func() {
		wait.For(t, "all loops to wait at the member", func() bool {
			const method = `_total{grpc_method="Take"`
			return c.Total("grpc_server_msg_received"+method)-c.Total("grpc_server_msg_sent"+method) >= loops
		})
	})
	t.Logf("the jobs have taken %v to start", took)
}
