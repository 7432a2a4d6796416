//go:build process

package crash

import (
	"context"
	"flag"
	"log"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// timeout is for what should take no time, on a machine that has other work.
const timeout = time.Minute

// kvorum is the program of this source.
var kvorum string

func TestMain(m *testing.M) {
	var err error
	if kvorum, err = program.BuildCurrent(); err != nil {
		log.Fatal(err)
	}
	// The tests mostly wait, so more of them run together than there are processors.
	if err := flag.Set("test.parallel", strconv.Itoa(max(6, runtime.GOMAXPROCS(0)))); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

// site is the directory and the addresses of a server.
type site struct {
	dir, addr, peer string
}

func newSite(t testing.TB) site {
	t.Helper()
	return site{dir: filepath.Join(t.TempDir(), "data"), addr: port.Free(t), peer: port.Free(t)}
}

func (s site) url() string { return "http://" + s.addr }

func (s site) identity() harness.Member {
	return harness.Member{DataDir: s.dir, ClientURL: s.url(), PeerURL: "http://" + s.peer}
}

func (s site) flags(more ...string) []string {
	return append([]string{"server"}, s.identity().Flags(more...)...)
}

// process is a running server.
type process struct{ *launch.Child }

// start starts a server by its command line, which may start with another
// program that runs it.
func start(t testing.TB, argv ...string) *process {
	t.Helper()
	program.Current(t) // a cached result must depend on the source
	return &process{launch.Start(t, exec.Command(argv[0], argv[1:]...))}
}

func (s site) start(t testing.TB, more ...string) *process {
	t.Helper()
	return start(t, append([]string{kvorum}, s.flags(more...)...)...)
}

// ready waits until the server answers a linearizable read.
func (p *process) ready(t testing.TB, c *clientv3.Client) {
	t.Helper()
	probe := func(ctx context.Context) error { return probeRead(ctx, c) }
	if err := harness.AwaitServing(p, timeout, probe); err != nil {
		t.Fatalf("the server does not serve: %v\n%s", err, p.Log)
	}
}

func probeRead(ctx context.Context, c *clientv3.Client) error {
	_, err := c.Get(ctx, "ready")
	return err
}

func (s site) client(t testing.TB) *clientv3.Client { return client(t, s.addr) }

func client(t testing.TB, endpoints ...string) *clientv3.Client {
	t.Helper()
	return harness.Connect(t, clientv3.Config{
		Endpoints: endpoints,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 1.5, MaxDelay: 20 * time.Millisecond},
			MinConnectTimeout: time.Second, // else an attempt has no longer than the pause before the next
		})},
	})
}

// rawMessage is sent as it is.
type rawMessage []byte

type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error) { return *v.(*rawMessage), nil }
func (rawCodec) Unmarshal(b []byte, v any) error {
	*v.(*rawMessage) = b
	return nil
}
func (rawCodec) Name() string { return "proto" }
