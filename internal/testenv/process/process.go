// Package process runs servers for tests: kvorum built from this module, or the
// binary that the test flag -server names. Both are started like etcd, with its
// flags and its name.
package process

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// Env is the environment variable with the default of -server.
const Env = "KVORUM_COMPAT_ETCD"

// server is the path of a server to test instead of kvorum, or "".
var server = testenv.CallerGetenv(Env)

func init() {
	if testing.Testing() {
		flag.StringVar(&server, "server", server, "test this server, a real etcd, instead of kvorum")
	}
}

// Reference reports whether the server under test is a real etcd.
func Reference() bool { return server != "" }

// readyTime is generous, for a busy machine.
const readyTime = 2 * time.Minute

// Options configure a server. The zero value is valid.
type Options struct {
	Flags  []string // added to the command line, as --name=value
	Binary string   // to run; default what Binary returns

	DataDir string // with the data of a member; default: a new directory

	// Files of a certificate for 127.0.0.1. If set, the server also accepts TLS
	// on the same port.
	Cert, Key string

	// TLS does the same with a certificate of the cluster's own CA. Flags must then give an https peer URL.
	TLS bool

	// Relayed routes the traffic between members through the test, as CutOff requires.
	Relayed bool
}

// Server is a running process, with its data in a temporary directory of the
// test.
type Server struct {
	ClientAddr, PeerAddr string // host:port
	Name, Token          string
	DataDir              string

	network  *network.Network // nil unless Options.Relayed is set
	relayURL string

	initialCluster string // the flag

	binary string
	flags  []string
	runs   []*launch.Child // the last one is the current one
	owner  testing.TB      // the test that has created the server, and with which its processes end
}

// ClientURL returns the URL for clients.
func (s *Server) ClientURL() string { return "http://" + s.ClientAddr }

// PeerURL returns the advertised peer URL.
func (s *Server) PeerURL() string { return cmp.Or(s.relayURL, "http://"+s.PeerAddr) }

func (s *Server) identity() harness.Member {
	return harness.Member{
		Name: s.Name, DataDir: s.DataDir, ClientURL: s.ClientURL(),
		PeerURL: "http://" + s.PeerAddr, AdvertisedPeerURL: s.PeerURL(),
	}
}

// Start starts a new server, waits until it is ready, and stops it after the
// test.
func Start(t testing.TB, o Options) *Server {
	t.Helper()
	return StartCluster(t, 1, o)[0]
}

// StartCluster starts a new cluster in the same way.
func StartCluster(t testing.TB, size int, o Options) []*Server {
	t.Helper()
	var servers []*Server
	relay := network.New()
	for i := range size {
		s := newServer(t, fmt.Sprintf("m%d", i+1), o)
		if o.Relayed {
			s.network, s.relayURL = relay, "http://"+relay.Listen(t, s.PeerAddr)
		}
		servers = append(servers, s)
	}
	harness.StartCluster(t, servers, harness.Backend[*Server]{
		Identify: (*Server).identity, Probe: (*Server).probe, Timeout: readyTime,
		Launch: func(s *Server, initialCluster string) harness.Process {
			s.initialCluster = initialCluster
			s.launch()
			return s.process()
		},
	})
	return servers
}

// RunAll starts the processes of a cluster, then waits until all are ready.
func RunAll(t testing.TB, servers []*Server) {
	t.Helper()
	for _, s := range servers {
		s.launch()
	}
	for _, s := range servers {
		s.mustServe(t)
	}
}

func newServer(t testing.TB, name string, o Options) *Server {
	t.Helper()
	s := &Server{
		ClientAddr: port.Free(t), PeerAddr: port.Free(t),
		Name: name, Token: "compat",
		DataDir: filepath.Join(t.TempDir(), "data"),
		binary:  o.Binary,
		flags:   o.Flags,
		owner:   t,
	}
	if s.binary == "" {
		s.binary = Binary(t)
	}
	if o.DataDir != "" {
		s.DataDir = o.DataDir
	}
	if o.Cert != "" {
		s.flags = append(slices.Clone(s.flags), "--cert-file="+o.Cert, "--key-file="+o.Key)
	}
	if o.Cert != "" || o.TLS {
		s.flags = append(slices.Clone(s.flags), "--listen-client-urls="+s.ClientURL()+",https://"+s.ClientAddr)
	}
	return s
}

// CutOff stops the traffic between the server and the other members. Clients still reach it.
func (s *Server) CutOff(members []*pb.Member) {
	own := members[slices.IndexFunc(members, func(m *pb.Member) bool { return m.Name == s.Name })].ID
	for _, other := range members {
		s.network.Set(network.Fault{Hold: true}, network.Way{From: own, To: other.ID}, network.Way{From: other.ID, To: own})
	}
}

// SetBinary changes the program that Run starts.
func (s *Server) SetBinary(path string) { s.binary = path }

// Run starts the process again, with the same data and addresses.
func (s *Server) Run(t testing.TB) {
	t.Helper()
	s.launch()
	s.mustServe(t)
}

func (s *Server) launch() {
	s.owner.Helper()
	own := s.identity().Flags(s.initialCluster, "--initial-cluster-token="+s.Token, "--initial-cluster-state=new")
	args := slices.Concat([]string{"etcd"}, own, s.flags)
	s.runs = append(s.runs, launch.Start(s.owner, &exec.Cmd{Path: s.binary, Args: args}))
}

func (s *Server) process() *launch.Child { return s.runs[len(s.runs)-1] }

func (s *Server) mustServe(t testing.TB) {
	t.Helper()
	if err := harness.AwaitServing(s.process(), readyTime, s.probe); err != nil {
		t.Fatalf("%s does not serve: %v", s.binary, err)
	}
}

func (s *Server) probe(ctx context.Context) error {
	conn, err := s.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return harness.Serves(ctx, conn)
}

// AwaitFormat waits until a new cluster has raised its data format and confirmed its history ID, which may happen just
// after it starts to serve. Until then, it reports no position for request IDs. s must be the only member.
func (s *Server) AwaitFormat(t testing.TB) {
	t.Helper()
	s.process().AwaitOutput(t, "committed the history ID")
}

func (s *Server) dial() (*grpc.ClientConn, error) {
	return grpc.NewClient(s.ClientAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		harness.Redial,
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
}

// Dial returns a plain gRPC connection, without the retries of clientv3.
func (s *Server) Dial(t testing.TB) *grpc.ClientConn {
	t.Helper()
	conn, err := s.dial()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Kill kills the process with SIGKILL.
func (s *Server) Kill() { s.process().Kill() }

// Stop sends SIGTERM and waits for the exit.
func (s *Server) Stop() { s.process().Stop() }

// PID returns the ID of the last process.
func (s *Server) PID() int { return s.process().Process.Pid }

// Running reports whether that process is still running.
func (s *Server) Running() bool { return s.process().Running() }

// Log returns the output of all processes of the server.
func (s *Server) Log() string {
	var all strings.Builder
	for _, p := range s.runs {
		all.WriteString(p.Log.String())
	}
	return all.String()
}

// Binary returns the path of the server: the one of -server, or kvorum.
func Binary(t testing.TB) string {
	t.Helper()
	if server != "" {
		return server
	}
	return program.Current(t)
}

// Cleanup does nothing: all packages share one binary, which stays in the user's cache.
func Cleanup() {}
