// Package kvorum runs servers of kvorum, a strongly consistent, distributed
// key-value store that speaks etcd's API, within other programs:
//
//	server, err := kvorum.Start(ctx, kvorum.Config{DataDir: "data"})
//	if err != nil {
//		return err
//	}
//	defer server.Close()
//
//	client := server.Client() // etcd's clientv3, without a socket
//	_, err = client.Put(ctx, "greeting", "hello")
//
// Config{Temporary: true} is a server for a test or an experiment: the only member of its
// cluster, on free ports of the loopback interface, whose data ends with it.
// Package kvorumtest starts whole clusters and breaks them.
//
// Servers share nothing: a program can run any number of them. They leave alone
// what belongs to the process, such as signals, the umask, and the garbage
// collector. Importing this package adds nothing of kvorum to http.DefaultServeMux, but
// two libraries add pages there: that of gRPC, which every client of etcd uses, adds
// /debug/requests and /debug/events, and that of Prometheus /debug/vars.
//
// ARCHITECTURE.md describes how a server works.
package kvorum

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
)

// Config describes a server. It needs either DataDir or Temporary; the other fields are optional.
type Config struct {
	// Name is the member's name, which must be unique in its cluster. Default: "default".
	Name string

	// DataDir is the directory for the data of this member alone.
	DataDir string

	// Temporary keeps the data in a temporary directory instead, which is deleted when the server ends.
	Temporary bool

	// ListenClientURLs and ListenPeerURLs are the addresses for clients and for
	// other members, such as "http://10.0.0.1:2379". Port 0 is a free port, a new one
	// after each start; members that keep their data need a fixed port to find each
	// other again. Default: "http://127.0.0.1:0".
	ListenClientURLs []string
	ListenPeerURLs   []string

	// Join lists members of a running cluster, as host:port or as returned by
	// PeerURLs. A server without data is added to that cluster.
	Join []string

	// Flags are further settings, as "kvorum server --help" lists them:
	// "--quota-backend-bytes=8GiB". They override the fields above. A server within
	// a program uses less of the machine by default: --value-cache-bytes=64MiB and
	// --max-connections=500. Settings of the process, such as --log-outputs, have
	// no effect.
	Flags []string

	// Logger receives the log. Default: none.
	Logger *slog.Logger

	// DialPeer connects to the address of another member; TLS is added on top.
	// Default: the method DialContext of a net.Dialer.
	DialPeer func(ctx context.Context, network, address string) (net.Conn, error)
}

// defaults are flags for a server that shares its process and machine.
var defaults = map[string]string{
	"listen-client-urls":    "http://127.0.0.1:0",
	"advertise-client-urls": "http://127.0.0.1:0",
	"listen-peer-urls":      "http://127.0.0.1:0",
	"value-cache-bytes":     "64MiB",
	"max-connections":       "500",
}

// flags returns the command line of the server.
func (c Config) flags() []string {
	var flags []string
	for _, f := range []struct{ name, value string }{
		{"name", c.Name},
		{"data-dir", c.DataDir},
		{"listen-client-urls", strings.Join(c.ListenClientURLs, ",")},
		{"advertise-client-urls", strings.Join(c.ListenClientURLs, ",")},
		{"listen-peer-urls", strings.Join(c.ListenPeerURLs, ",")},
		{"join", strings.Join(c.Join, ",")},
	} {
		if f.value != "" {
			flags = append(flags, "--"+f.name+"="+f.value)
		}
	}
	return append(flags, c.Flags...)
}

// Server is a server that was started. Its methods may be called concurrently.
type Server struct {
	// Immutable after Start.
	settings *config.Server
	client   *clientv3.Client
	cancel   context.CancelFunc
	ready    chan struct{}
	done     chan struct{}

	err error // set when done is closed
}

// Start starts a server, which runs until Close is called, ctx ends, or it fails.
//
// Start returns once the server listens and belongs to a cluster, whether or not
// that has a leader yet. A server that joins a running cluster waits until it is
// added. If Start returns an error, nothing of the server is left.
func Start(ctx context.Context, c Config) (*Server, error) {
	temporary := filepath.Join(os.TempDir(), "kvorum-"+rand.Text())
	defaults := maps.Clone(defaults)
	defaults["data-dir"] = temporary
	settings, notes, err := config.ParseEmbedded(c.flags(), defaults)
	if err != nil {
		return nil, err
	}
	switch {
	case c.Temporary && settings.HasDataDir():
		return nil, errors.New("kvorum: Config has both a data directory and Temporary: remove one of them")
	case !settings.HasDataDir() && (!c.Temporary || settings.DataDir != temporary):
		return nil, errors.New("kvorum: Config has no data directory: set DataDir, or Temporary for data that is deleted when the server ends")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	for _, note := range notes {
		if note.Level >= slog.LevelError {
			return nil, errors.New(note.Text)
		}
		c.Logger.Log(ctx, note.Level, note.Text)
	}

	s := &Server{ready: make(chan struct{}), done: make(chan struct{})}
	opened, err := server.Open(ctx, server.Options{
		Settings: settings, Logger: c.Logger, DialPeer: c.DialPeer, Ready: func() { close(s.ready) },
	})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(temporary))
	}
	s.settings = opened.Settings
	ctx, s.cancel = context.WithCancel(ctx)
	s.client, err = clientv3.New(clientv3.Config{
		Endpoints: s.ClientURLs()[:1], DialOptions: opened.Pipe.DialOptions(), Logger: zap.NewNop(),
	})
	if err != nil {
		s.cancel()
		return nil, errors.Join(err, opened.Run(ctx), os.RemoveAll(temporary))
	}
	// The keep-alive stream never ends on its own. Close it, or the server's shutdown would wait for it.
	lease := s.client.Lease
	context.AfterFunc(ctx, func() { lease.Close() })
	go func() {
		defer close(s.done)
		defer s.cancel()
		s.err = opened.Run(ctx)
		s.client.Close()
		s.err = errors.Join(s.err, os.RemoveAll(temporary))
	}()
	return s, nil
}

// Ready returns a channel that is closed when the server serves client requests. Calls
// of Client need not wait for it, except on a server that joins a cluster: it refuses
// most of them until it has all data.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Done returns a channel that is closed when the server has ended.
func (s *Server) Done() <-chan struct{} { return s.done }

// Wait waits until the server has ended. It returns nil if Close or the context of
// Start ended it, or if the cluster removed this member.
func (s *Server) Wait() error {
	<-s.done
	return s.err
}

// Close ends the server as an operator would: another member takes over leadership,
// and calls in progress may finish. It returns what Wait returns.
func (s *Server) Close() error {
	s.cancel()
	return s.Wait()
}

// Client returns a client with an in-memory connection to this server, regardless of what its ports require. All its
// calls go to this server. It is closed with the server.
func (s *Server) Client() *clientv3.Client { return s.client }

// ClientURLs returns the URLs at which clients reach the server.
func (s *Server) ClientURLs() []string { return s.settings.AdvertiseClientURLs.Strings() }

// PeerURLs returns the URLs at which other members reach the server. Use them as Config.Join of another server.
func (s *Server) PeerURLs() []string { return s.settings.InitialAdvertisePeerURLs.Strings() }
