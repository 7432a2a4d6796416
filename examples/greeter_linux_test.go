//go:build process

package examples

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestGreeter_IsInTheGuide(t *testing.T) {
	_, code, _ := strings.Cut(string(must(os.ReadFile("greeter/main.go"))), "\n")
	if !strings.Contains(string(must(os.ReadFile("../docs/guides/go.md"))), code) {
		t.Error("docs/guides/go.md differs from greeter/main.go")
	}
}

func TestGreeter_OutlastsAFrozenMember(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	members, addr, ctx := process.StartCluster(t, 3, process.Options{}), port.Free(t), t.Context()
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL())
		t.Cleanup(m.Kill)
		// A new cluster supports request IDs only once it has raised its format, which a frozen member would prevent.
		health := healthpb.NewHealthClient(m.Dial(t))
		wait.For(t, "request IDs", func() bool {
			var trailer metadata.MD
			_, _ = health.Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
			return len(trailer[extension.PositionHeader]) > 0
		})
	}
	c := must(client.New(client.Config{Endpoints: urls}))
	defer c.Close()
	cmd := exec.Command(filepath.Join(programs, "greeter"), addr)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "KVORUM_ENDPOINTS="+strings.Join(urls, ","))
	service := launch.Start(t, cmd)

	greets := func(greeting string) {
		wait.For(t, "the configuration to be stored", func() bool {
			_, err := c.Put(ctx, "/greeter/config/greeting", greeting)
			return err == nil
		})
		wait.For(t, "the greeting "+greeting, func() bool {
			response, err := http.Post("http://"+addr+"/Ann", "", nil)
			if err != nil {
				return false
			}
			defer response.Body.Close()
			text, _ := io.ReadAll(response.Body)
			last, err := c.Get(ctx, "/greeter/last")
			stored := err == nil && len(last.Kvs) == 1 && string(last.Kvs[0].Value) == greeting+", Ann"
			return stored && string(text) == "queued; instances: 1\n"
		})
	}
	greets("Hello")
	if err := syscall.Kill(members[0].PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	greets("Welcome")
	service.Signal(syscall.SIGTERM)
	if code := service.ExitCode(t); code != 0 {
		t.Errorf("exit code %d:\n%s", code, service.Log.String())
	}
}
