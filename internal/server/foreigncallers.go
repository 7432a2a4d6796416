package server

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// A member that bootstrapped a cluster and then lost its disk has lost the CA too, and creates a new CA. Its former
// peers keep dialing it and reject its certificate. These failed handshakes are unauthenticated and any host could
// imitate them, so they never stop a running member. They only prevent a bootstrap, when there is no data yet; later
// they are just reported.

const (
	// bootstrapWait is how long a server with a new CA waits for calls before it bootstraps a cluster. Members dial a
	// closed port several times within it.
	bootstrapWait = time.Second

	callerMemory = 15 * time.Second // how long a caller stays in reports; members retry more often
	callersMax   = 8
)

// foreignCallers records the hosts that call the peer port as members of a cluster with another CA.
type foreignCallers struct {
	// Immutable.
	log    *slog.Logger
	newCA  bool          // this start creates the CA of a cluster that other machines can reach
	called chan struct{} // capacity 1

	mu struct {
		sync.Mutex
		last map[string]time.Time // time of each host's last call
	}
}

// newForeignCallers must be called before the CA is opened.
func newForeignCallers(s *config.Server, log *slog.Logger) *foreignCallers {
	_, err := certificate.OpenAuthority(certificate.Dir(s.DataDir))
	x := &foreignCallers{log: log, called: make(chan struct{}, 1)}
	x.newCA = errors.Is(err, fs.ErrNotExist) && s.PeerTLS.Cluster && s.AuthorityFile == "" && len(s.Join) == 0 &&
		!netaddr.OnlyLoopback(s.InitialAdvertisePeerURLs.Strings()...)
	x.mu.last = map[string]time.Time{}
	return x
}

// observing returns a listen.Options.Rejected callback that records callers that trust another CA, and then calls next.
func (x *foreignCallers) observing(next func(net.Addr, error)) func(net.Addr, error) {
	return func(remote net.Addr, err error) {
		if host, _, notTCP := net.SplitHostPort(remote.String()); notTCP == nil && rejectedByMember(err) {
			x.record(host, time.Now())
		}
		next(remote, err)
	}
}

// rejectedByMember reports whether a handshake has failed because the client has asked for a member's certificate
// and does not trust it.
func rejectedByMember(err error) bool {
	var handshake interface{ ServerName() string }
	return errors.As(err, &handshake) && handshake.ServerName() == certificate.MemberName &&
		strings.HasSuffix(err.Error(), "remote error: tls: bad certificate")
}

func (x *foreignCallers) record(host string, now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.forget(now)
	if _, known := x.mu.last[host]; !known {
		if len(x.mu.last) == callersMax {
			return
		}
		x.log.Warn("a member of a cluster with another CA connects to this one. If this server has lost its data, "+
			"stop it, and run `kvorum join-token --rejoin` on that host", "host", host)
	}
	x.mu.last[host] = now
	select {
	case x.called <- struct{}{}:
	default: // already notified
	}
}

// forget removes the hosts that have stopped calling. The caller holds mu.
func (x *foreignCallers) forget(now time.Time) {
	maps.DeleteFunc(x.mu.last, func(_ string, at time.Time) bool { return now.Sub(at) > callerMemory })
}

// hosts returns the hosts that have called recently, separated by commas.
func (x *foreignCallers) hosts() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.forget(time.Now())
	return strings.Join(slices.Sorted(maps.Keys(x.mu.last)), ", ")
}

// suspecting returns x.hosts() if this member may have bootstrapped a second cluster by accident: it has always been
// the only member of a bootstrapped cluster. Otherwise it returns "".
func (x *foreignCallers) suspecting(v *state.View) string {
	if len(v.Members()) != 1 || len(v.RemovedMembers()) > 0 || v.Lineage.Origin != lineage.Bootstrapped {
		return ""
	}
	return x.hosts()
}

// checkBootstrap returns an error if a server without data must not bootstrap a cluster, because the members of an
// existing one expect it at its address.
func (s *Server) checkBootstrap(ctx context.Context) error {
	x := s.listeners.foreignCallers
	if !x.newCA {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(bootstrapWait):
		return nil
	case <-x.called:
		return s.dir.RefuseBootstrap(x.hosts())
	}
}
