package cluster

import (
	"context"
	"regexp"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A Server is what a member and a proxy have in common. It outlasts its restarts.
type Server struct {
	Name  string
	Addr  string       // HOST:PORT for clients
	URL   string       // the same with its scheme
	Flags []string     // of the next start; of two values for one flag, the later one counts
	Host  *memnet.Host // only on virtual time

	Variables []string // of the next start, as NAME=VALUE; only for processes

	cert, key       string // files; empty without TLS
	runsLastRelease bool

	c      *Cluster
	launch func() run
	run    run    // the latest one; nil before the first start
	logged string // by the earlier runs
}

// A run is one execution of a server.
type run interface {
	Exited() <-chan struct{}

	// probe returns nil if the server serves. It may block until the context ends.
	probe(context.Context) error

	// These return when the server has ended.
	stop()
	kill()

	// failed reports whether the server, which has ended, returned an error.
	failed() bool

	freeze() (thaw func())
	log() string
	pid() int
}

// Launch starts the server, and returns before it serves.
func (s *Server) Launch() {
	s.c.t.Helper()
	s.logged = s.Log()
	s.run = s.launch()
}

// AwaitReady waits until the server serves.
func (s *Server) AwaitReady() {
	s.c.t.Helper()
	if err := harness.AwaitServing(s.run, timeout, s.run.probe); err != nil {
		s.c.t.Fatalf("%s does not serve: %v", s.Name, err)
	}
}

// Start starts the server, and waits until it serves.
func (s *Server) Start() {
	s.c.t.Helper()
	s.Launch()
	s.AwaitReady()
}

// Stop stops the server in order, as SIGTERM does, and waits for its end.
func (s *Server) Stop() { s.run.stop() }

// Kill ends the server at once, as SIGKILL does.
func (s *Server) Kill() { s.run.kill() }

// Restart kills the server if it runs, and starts it again.
func (s *Server) Restart() {
	s.c.t.Helper()
	s.Kill()
	s.Start()
}

// Upgrade stops the server in order, and starts it again with this source.
func (s *Server) Upgrade() {
	s.c.t.Helper()
	s.Stop()
	s.runsLastRelease = false
	s.Start()
}

// RollBack stops the server in order, and starts it again with the last release. It requires processes.
func (s *Server) RollBack() {
	s.c.t.Helper()
	s.Stop()
	s.runsLastRelease = true
	s.Start()
}

// Freeze suspends the server, as SIGSTOP does. On virtual time, its timers continue.
func (s *Server) Freeze() (thaw func()) { return s.run.freeze() }

// Running reports whether the server was started and has not ended.
func (s *Server) Running() bool { return s.run != nil && !isClosed(s.run.Exited()) }

// PID returns the ID of the server's latest process, or 0 on virtual time.
func (s *Server) PID() int { return s.run.pid() }

// Log returns what all runs of the server have logged.
func (s *Server) Log() string {
	if s.run == nil {
		return ""
	}
	return s.logged + s.run.log()
}

// AwaitLog waits until the latest run has logged a line with all these words.
func (s *Server) AwaitLog(words ...string) {
	s.c.t.Helper()
	harness.AwaitLog(s.c.t, s.Name, s.run, s.run.log, words...)
}

// User returns an anonymous user who has this server as the only endpoint.
func (s *Server) User() User {
	return User{Endpoints: []string{s.URL}, LastRelease: s.c.Options.LastReleaseClients, t: s.c.t, c: s.c, server: s}
}

// Metric returns the sum of the samples whose lines begin with a prefix, which may include labels.
func (s *Server) Metric(prefix string) (sum float64, found bool) {
	s.c.t.Helper()
	for line := range strings.Lines(s.User().Want("GET /metrics", "", 200, "").Body) {
		if strings.HasPrefix(line, prefix) {
			fields := strings.Fields(line)
			n, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			Must(s.c.t, err)
			sum, found = sum+n, true
		}
	}
	return sum, found
}

var dnsLine = regexp.MustCompile(`"serving DNS","address":"([^"]+)"`)

// dnsAddr returns the address that the latest run has chosen for DNS.
func (s *Server) dnsAddr() string {
	s.c.t.Helper()
	wait.For(s.c.t, "the DNS address", func() bool { return dnsLine.MatchString(s.run.log()) })
	return dnsLine.FindStringSubmatch(s.run.log())[1]
}

func (c *Cluster) newServer(name string, p place) Server {
	s := Server{Name: name, Addr: p.client, URL: c.url(p.client), Host: p.host, c: c}
	if c.Options.DNS {
		s.Flags = []string{"--listen-dns=127.0.0.1:0"}
	}
	return s
}
