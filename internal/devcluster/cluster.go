// Package devcluster runs the members of a cluster in one process. Members can be
// stopped, killed, started again, and disconnected from each other. Package
// kvorumtest and "kvorum dev" are built on it.
package devcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/server"
)

// Cluster is a cluster whose initial members run in this process.
type Cluster struct {
	Members []*Member
	network network
}

// Member is a member of a Cluster. Start, Stop and Kill must not be called
// concurrently for the same member; its other methods may.
type Member struct {
	// Immutable after New.
	Name string
	URL  string // client URL
	peer string // address for other members

	config kvorum.Config

	mu struct {
		sync.Mutex
		server *kvorum.Server // nil: not running
		cancel context.CancelCauseFunc
	}
}

// Address is where a member listens on the loopback interface.
type Address struct {
	Name         string // member name
	Client, Peer int    // ports
}

// New returns a cluster, of which no member runs yet. Each member keeps its data in
// a directory below dir.
func New(dir string, addresses []Address, flags []string, logger func(name string) *slog.Logger) *Cluster {
	c := &Cluster{}
	var initialMembers []string
	for _, a := range addresses {
		m := &Member{Name: a.Name, URL: fmt.Sprintf("http://127.0.0.1:%d", a.Client), peer: fmt.Sprintf("127.0.0.1:%d", a.Peer)}
		c.Members = append(c.Members, m)
		initialMembers = append(initialMembers, m.Name+"=http://"+m.peer)
	}
	for _, m := range c.Members {
		m.config = kvorum.Config{
			Name:             m.Name,
			DataDir:          filepath.Join(dir, m.Name),
			ListenClientURLs: []string{m.URL},
			ListenPeerURLs:   []string{"http://" + m.peer},
			Flags:            append([]string{"--initial-cluster=" + strings.Join(initialMembers, ",")}, flags...),
			Logger:           logger(m.Name),
			DialPeer:         c.dialerOf(m),
		}
	}
	return c
}

// Start starts all members.
func (c *Cluster) Start() error { return c.each((*Member).Start) }

// Stop stops all members that run.
func (c *Cluster) Stop() error { return c.each((*Member).Stop) }

// Kill kills all members that run.
func (c *Cluster) Kill() error { return c.each((*Member).Kill) }

// each calls do for all members at once and returns the first error in their order.
func (c *Cluster) each(do func(*Member) error) error {
	errs := make([]error, len(c.Members))
	var g sync.WaitGroup
	for i, m := range c.Members {
		g.Go(func() { errs[i] = do(m) })
	}
	g.Wait()
	return cmp.Or(errs...)
}

// Start starts the member, on the data it had. It returns before the member serves
// clients.
func (m *Member) Start() error {
	ctx, cancel := context.WithCancelCause(context.Background())
	s, err := kvorum.Start(ctx, m.config)
	if err != nil {
		cancel(nil)
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.server, m.mu.cancel = s, cancel
	return nil
}

// Stop stops the member as an operator would, if it runs.
func (m *Member) Stop() error { return m.end(context.Canceled) }

// Kill ends the member at once, if it runs: it does not transfer leadership or wait
// for calls.
func (m *Member) Kill() error { return m.end(server.ErrKilled) }

func (m *Member) end(cause error) error {
	m.mu.Lock()
	s, cancel := m.mu.server, m.mu.cancel
	m.mu.server = nil
	m.mu.Unlock()
	if s == nil {
		return nil
	}
	cancel(cause)
	if err := s.Wait(); err != nil {
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	return nil
}

// Server returns the server of the member, or nil if the member was stopped.
func (m *Member) Server() *kvorum.Server {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.server
}

// Status is what a member reports about itself.
type Status struct {
	*pb.StatusResponse       // nil if the member does not respond
	Err                error // why the request failed
}

var errStopped = errors.New("not running")

// Status requests the status of all members.
func (c *Cluster) Status(ctx context.Context) []Status {
	all := make([]Status, len(c.Members))
	var g sync.WaitGroup
	for i, m := range c.Members {
		g.Go(func() {
			all[i].Err = errStopped
			if s := m.Server(); s != nil {
				all[i].StatusResponse, all[i].Err = pb.NewMaintenanceClient(s.Client().ActiveConnection()).Status(ctx, &pb.StatusRequest{})
			}
		})
	}
	g.Wait()
	return all
}

// Leader returns the index of the member that a majority follows and is connected to,
// or -1 if there is none.
func (c *Cluster) Leader(all []Status) int {
	for i, l := range all {
		if l.Err != nil || l.Leader != l.Header.MemberId {
			continue
		}
		followers := 0
		for j, s := range all {
			if s.Err == nil && s.Leader == l.Leader && s.RaftTerm == l.RaftTerm && c.connected(c.Members[i], c.Members[j]) {
				followers++
			}
		}
		if followers > len(all)/2 {
			return i
		}
	}
	return -1
}
