// Package server runs one member with its listeners and services. It opens, connects
// and stops them; what a request or an entry does is decided elsewhere. Open and serve,
// read from top to bottom, are the order of start and shutdown.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// A server without long calls should stop within 1.5 s. These timeouts and listen.DrainGrace limit the first phases of a
// shutdown, and leave the remaining time for the last messages to other members and the last flush.
const (
	transferTimeout = 500 * time.Millisecond // time limit of the leadership transfer
	traceTimeout    = 200 * time.Millisecond // time limit for sending the last spans
)

// drainTimeoutMax keeps the wait for calls well within shutdownTimeout, even with a long election timeout.
const drainTimeoutMax = 10 * time.Second

// ErrKilled, as the cause of the end of Run's context, stops a server as abruptly as
// is possible within a process: it does not transfer leadership and does not wait
// for calls.
var ErrKilled = errors.New("killed")

// Options of a Server. Settings has no default.
type Options struct {
	Settings *config.Server
	Metrics  *metric.Registry // must not be shared with another server; default: a new registry
	Logger   *slog.Logger     // default: none
	Ready    func()           // called once, when the member serves client requests or forwards them to etcd

	// Progress is called every few seconds while a conversion of etcd's data advances, so that a supervisor can extend
	// its timeout for the start. Default: none.
	Progress func()

	// Reloads delivers changed settings to a running server, which applies those that need no restart and reloads its
	// certificates.
	Reloads <-chan *config.Server
	Level   *slog.LevelVar // the level of Logger, which a reload changes; default: none

	// NextSettings returns the settings with which this process would start now, for the findings of doctor.
	// Default: the settings and addresses are not checked.
	NextSettings func() (*config.Server, error)

	// DialPeer connects to the address of another member. TLS, if its URL requires
	// it, is added on top. Default: a net.Dialer.
	DialPeer DialFunc

	// NoDiskThread makes the log sync with ordinary system calls, which takes more CPU time. A server in a bubble of
	// testing/synctest needs it, because virtual time does not advance while a goroutine waits for that thread.
	NoDiskThread bool
}

// Server is one member with its listeners and services.
type Server struct {
	Settings *config.Server // effective settings: port 0 and DataDir are resolved
	Pipe     rpc.Pipe       // for clients in the same process

	configured *config.Server                // the settings as Open received them
	reloaded   atomic.Pointer[config.Server] // the settings of the last reload; initially configured
	reloads    <-chan *config.Server
	level      *slog.LevelVar // may be nil
	diskThread bool

	log       *slog.Logger
	ready     func()
	progress  func()
	metrics   *metric.Registry
	latency   *latency.Recorder
	tracer    *tracing.Tracer // nil: off
	ports     *ports
	listeners *listeners
	dir       *bootstrap.DataDir
	copies    *copyGuard
	audit     *audit.Log         // non-nil even while auditing is off
	archiver  *archiver.Archiver // nil: no automatic backups
	member    *member.Member
	outlook   *outlook
	api       *api.API
	peerHTTP  *httpServer // answers members that have no identity yet

	httpPort    *startingPort
	metricsPort *startingPort // nil unless metrics have a port of their own

	stopping context.Context // ends when the shutdown begins
	stop     context.CancelCauseFunc
}

// Run opens a server and runs it until ctx ends, and returns nil then, or until it
// fails.
func Run(ctx context.Context, o Options) error { return runRepairing(ctx, o, runOnce) }

func runOnce(ctx context.Context, o Options) error {
	s, err := Open(ctx, o)
	if err != nil && errors.Is(err, ctx.Err()) {
		if o.Logger != nil {
			o.Logger.Info("stopping", "reason", context.Cause(ctx))
		}
		return nil
	}
	if err != nil {
		return err
	}
	return s.Run(ctx)
}

// Open opens the listeners and the member, which bootstraps or joins a cluster if
// its data directory is new. It returns once the member belongs to a cluster, but
// need not wait for the other initial members. The caller must call Run.
func Open(ctx context.Context, o Options) (_ *Server, err error) {
	settings := *o.Settings
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Metrics == nil {
		o.Metrics = new(metric.Registry)
	}
	if o.Ready == nil {
		o.Ready = func() {}
	}
	if o.Progress == nil {
		o.Progress = func() {}
	}
	if o.DialPeer == nil {
		o.DialPeer = resolve.Dial
	}
	recent := logging.NewRecent(o.Logger.Handler())
	o.Logger = slog.New(recent)
	s := &Server{Settings: &settings, Pipe: rpc.NewPipe(), log: o.Logger, ready: sync.OnceFunc(o.Ready), metrics: o.Metrics,
		latency: latency.New(o.Metrics), configured: o.Settings, reloads: o.Reloads, level: o.Level, progress: o.Progress,
		diskThread: !o.NoDiskThread, ports: &ports{dial: o.DialPeer, log: o.Logger}}
	s.reloaded.Store(o.Settings)
	s.stopping, s.stop = context.WithCancelCause(context.Background())
	defer func() {
		if err != nil {
			s.close()
			err = datadir.ExplainDenial(err, settings.DataDir, settings.WALDir)
		}
	}()

	p := preparation{settings: s.Settings}
	if err := cmp.Or(p.prepare(s.metrics, s.log)...); err != nil {
		return nil, err
	}
	if p.backupsErr != nil {
		s.log.Error("automatic backups cannot be encrypted", "error", p.backupsErr)
	}
	options := p.api
	s.archiver, s.tracer = p.archiver, newTracer(s.Settings, s.metrics, s.log)

	start, err := s.planStart(ctx, p.start)
	if err != nil {
		return nil, err
	}
	if err := start.Prepare(s.Settings, s.log); err != nil {
		return nil, err
	}
	if s.listeners, err = openListeners(ctx, s.Settings, start.Identity, s.ports, s.metrics, s.log); err != nil {
		return nil, err
	}
	s.openStartingPorts(recent.Lines)
	joining := &bootstrap.Handler{}
	s.peerHTTP = serveHTTP(s.listeners.web.Server(joining), s.listeners.web.Listener(s.listeners.peers.Others()))

	if s.dir, err = start.Open(); err != nil {
		return nil, err
	}
	if start.Action == startup.Bootstrap && generatesPassword(s.Settings) {
		s.announceLocalLogin(true) // early, for commands that already wait at the client port
	}
	if s.audit, err = audit.Open(auditOptions(s.Settings.Audit, s.dir, s.metrics, s.log)); err != nil {
		return nil, fmt.Errorf("--audit-log-file: %w", err)
	}
	options.Audit, options.Latency, options.Tracer = s.audit, s.latency, s.tracer
	if s.member, err = s.openMember(ctx, start, joining); err != nil {
		return nil, err
	}
	s.keepEtcdLayout()
	follower, err := newFollower(s.Settings, s.dir, s.member, s.metrics, s.log)
	if err != nil {
		return nil, errors.Join(err, s.member.Close())
	}
	s.member.ObserveUsers(s.listeners.applyRevocations)
	options.Follower = standbyControl{follower, s.Settings, s.listeners.credentials}
	options.CertificateExpiry = s.listeners.certificateExpiry
	options.ClientCertificates = (&clientCertificates{credentials: s.listeners.credentials}).list
	options.CheckRevoked = s.listeners.credentials.CheckRevoked // only called with TLS
	options.Connections = listen.ClientConnections(s.metrics).Value
	options.Machine = s.machineFacts()
	options.Settings, options.RecentLog = s.effective, recent.Lines
	s.outlook = newOutlook(s.riskChecks(o.NextSettings), settings.Name, s.metrics, s.log)
	s.member.DescribeOutlook(func() health.Outlook {
		return health.Outlook{Risks: s.outlook.report(), MovedTo: s.movedTo(), LoopbackOnly: s.isLoopbackOnly()}
	})
	if s.archiver != nil {
		options.Backups = archiver.Backups{Archiver: s.archiver, Member: s.member}
	}
	s.api = api.New(options, s.member)
	joining.Start(bootstrap.HandlerOptions{
		Cluster: s.dir.Identity.Cluster, View: s.member.View, Members: s.api.Members(), Token: settings.InitialClusterToken,
		CertificateDir: certificateDir(s.Settings), TrustLocal: trustsLocal(s.Settings), Logger: s.log,
		Recovered: s.member.Recovered, Rotation: s.listeners, HasLeader: s.hasLeader, Barrier: s.member.Barrier,
		Space: s.space, Settings: s.effective,
	})
	return s, nil
}

func (s *Server) hasLeader() bool { return s.member.Status().Leader != 0 }

// space returns the size of the data and the storage quota in effect, in bytes.
func (s *Server) space() (used, quota int64) {
	used, _ = s.member.Size()
	return used, s.reloaded.Load().Requests.Quota()
}

func (s *Server) close() {
	s.httpPort.stop()
	s.metricsPort.stop()
	if s.peerHTTP != nil {
		s.peerHTTP.stop()
	}
	if s.audit != nil {
		s.audit.Close() // after the last request
	}
	if s.copies != nil {
		s.copies.close()
	}
	if s.dir != nil {
		s.dir.Close()
	}
	if s.listeners != nil {
		s.listeners.close()
	}
	s.ports.close()
	s.Pipe.Close()
	s.tracer.Close(traceTimeout)
}

// Run runs the server until ctx ends, and returns nil then, or until it fails. It also returns nil after the member
// was removed, unless it is configured to join again.
func (s *Server) Run(ctx context.Context) error { return s.runToEnd(ctx, s.run) }

func (s *Server) run(ctx context.Context) error {
	defer s.close()
	err := s.serve(ctx)
	if errors.Is(err, member.ErrRemoved) {
		id := s.dir.Identity
		id.Removed = true
		if err := s.dir.SaveIdentity(id); err != nil {
			return err
		}
		if s.Settings.InitialClusterState == "auto" {
			// Return an error, so that the process supervisor restarts the server.
			return fmt.Errorf("%w: when it is started again, it joins as a new one", member.ErrRemoved)
		}
		s.log.Info("stopped: this member was removed from the cluster; it can return only as a new member with an empty data directory, as 'kvorum rejoin --help' describes", "data-dir", s.dir.Path)
		return nil
	}
	if errors.As(err, new(*member.AccidentError)) {
		err = s.dir.Remedy(s.Settings, err)
		s.keepEtcdLayout() // Remedy may have written the file datadir.Stopped, which needs a link
	}
	return datadir.ExplainDenial(err, s.Settings.DataDir, s.Settings.WALDir)
}

// serve runs the member and its services until ctx ends or one of them fails, and
// then stops them in order.
func (s *Server) serve(ctx context.Context) error {
	// The member stops after its services, since calls in progress need it.
	g, failed := errgroup.WithContext(context.WithoutCancel(ctx))
	memberCtx, stopMember := context.WithCancel(failed)
	defer stopMember()
	context.AfterFunc(failed, func() { s.stop(context.Cause(failed)) })
	g.Go(func() error { return s.member.Run(memberCtx) })
	g.Go(func() error { s.copies.run(memberCtx); return nil })

	if s.Settings.FeatureGates.Enabled(config.InitialCorruptCheck) {
		if err := s.member.CompareWithPeers(ctx); err != nil {
			stopMember()
			return errors.Join(err, g.Wait())
		}
	}
	if err := s.requireAuth(ctx, failed); err != nil {
		stopMember()
		if errors.Is(err, ctx.Err()) {
			return g.Wait()
		}
		return errors.Join(err, g.Wait())
	}
	authEnabled := s.authEnabled()
	s.announceLocalLogin(authEnabled)
	g.Go(func() error { s.maintainLocalLogin(memberCtx, authEnabled); return nil })
	services, err := s.newServices()
	if err != nil {
		stopMember()
		return errors.Join(err, g.Wait())
	}
	services.serve(g)
	// The API's own streams end before the drain, which would otherwise wait for them.
	apiCtx, stopAPI := context.WithCancel(memberCtx)
	defer stopAPI()
	apiStopped := make(chan struct{})
	g.Go(func() error { s.api.Run(apiCtx); close(apiStopped); return nil })
	g.Go(func() error { s.maintainCertificates(apiCtx); return nil })
	g.Go(func() error { s.outlook.run(apiCtx); return nil })
	s.serveDNS(apiCtx, g)
	published := func() {}
	if s.archiver != nil {
		published = s.archiver.Hold()
		g.Go(func() error {
			if s.member.AwaitRecovery(memberCtx) == nil {
				s.archiver.Run(memberCtx, s.member)
			}
			return nil
		})
	}

	g.Go(func() error {
		if err := s.publish(memberCtx); err != nil {
			return err
		}
		published()
		g.Go(func() error { s.followAddress(memberCtx); s.rememberHost(memberCtx); return nil })
		g.Go(func() error { s.resetRootPassword(memberCtx); return nil })
		if s.Settings.Replica {
			s.member.AwaitReplica(memberCtx)
		} else if s.Settings.Spare == 0 && s.dir.Identity.Joined {
			bootstrap.Promote(memberCtx, bootstrap.PromoteOptions{
				ID: state.MemberID(s.dir.Identity.Member), View: s.member.View, Members: s.api.Members(),
				Learner: func() bool { return s.member.Status().Learner },
				Timeout: requestTimeout(s.Settings), Logger: s.log,
			})
		}
		if s.member.AwaitRecovery(memberCtx) == nil && memberCtx.Err() == nil {
			s.logReady()
			s.ready()
			s.reload(memberCtx)
		}
		return nil
	})

	select {
	case <-ctx.Done():
		s.log.Info("stopping", "reason", context.Cause(ctx))
	case <-failed.Done():
	}
	if errors.Is(context.Cause(ctx), ErrKilled) {
		stopMember()
		services.stop()
		return g.Wait()
	}

	// Another member leads before this one stops, so that clients need not wait for
	// an election.
	transfer, cancel := context.WithTimeout(context.WithoutCancel(ctx), transferTimeout)
	if err := s.member.TransferLeadership(transfer); err != nil && failed.Err() == nil {
		s.log.Warn("could not transfer leadership", "error", err)
	}
	cancel()

	stopAPI()
	listen.AwaitModules(apiStopped)

	// Watches never finish, so end them now. All other calls in progress may finish.
	s.member.Hub().Close()
	began := time.Now()
	if !services.drain(min(requestTimeout(s.Settings), drainTimeoutMax), s.member.Writing, s.hasLeader) {
		s.log.Info("calls in progress were canceled", "after", time.Since(began))
	}
	services.stop()

	stopMember()
	return g.Wait()
}

// publish writes this member's name and client URLs to the cluster's state. It also updates the peer URLs if the system
// chose the port, or if they are outdated in a single-member cluster.
func (s *Server) publish(ctx context.Context) error {
	id, peerURLs := s.dir.Identity.Member, s.Settings.InitialAdvertisePeerURLs.Strings()
	own, ok := s.member.View().Member(state.MemberID(id))
	follow := s.listeners.peerPortChosen
	if len(s.member.View().Members()) == 1 {
		// A restore or an import does not know the addresses of its only member. A loopback peer
		// URL is also replaced once a routable one is configured, so that other members can join.
		becameRoutable := netaddr.OnlyLoopback(own.PeerURLs...) && !netaddr.OnlyLoopback(peerURLs...)
		follow = follow || s.dir.Identity.Restored || becameRoutable
	}
	if ok && follow && !slices.Equal(own.PeerURLs, peerURLs) {
		if err := s.propose(ctx, state.MemberUpdate, &pb.MemberUpdateRequest{ID: id, PeerURLs: peerURLs}); err != nil {
			return err
		}
	}
	if err := s.propose(ctx, state.Publish, s.member.Publication(s.Settings.Name, s.Settings.AdvertiseClientURLs.Strings())); err != nil {
		return err
	}
	if s.dir.Identity.Restored && ctx.Err() == nil {
		started := s.dir.Identity
		started.Restored, started.Converted, started.Source = false, false, ""
		return s.dir.SaveIdentity(started)
	}
	return nil
}

// propose proposes a change of this member until it is applied.
func (s *Server) propose(ctx context.Context, kind state.Kind, request proto.Message) error {
	command, err := state.Command{Kind: kind, Principal: state.Cluster, Request: request}.Append(nil)
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, requestTimeout(s.Settings))
		out, err := s.proposeOnce(attempt, command)
		cancel()
		switch {
		case errors.Is(err, fault.Stopped):
			<-ctx.Done() // Run returns the reason; until then, the server must not report that it is ready
			return nil
		case err != nil:
			s.log.Warn("still waiting to publish this member to the cluster", "error", err)
			s.reportUnfinishedSwap()
		case out.Refusal == nil, out.Refusal == fault.MemberNotFound: // removed: the member is about to stop
			return nil
		default:
			return fmt.Errorf("publish this member: %w", out.Refusal)
		}
	}
	return nil
}

// proposeOnce catches up with the leader, and then proposes a command. Without the barrier, this member could receive
// the command as part of a snapshot, and would never learn its outcome.
func (s *Server) proposeOnce(ctx context.Context, command []byte) (state.Outcome, error) {
	if err := s.member.Barrier(ctx); err != nil {
		return state.Outcome{}, err
	}
	return s.member.Propose(ctx, command)
}

func (s *Server) logReady() {
	if s.Settings.Witness {
		s.log.Info("ready to vote", "name", s.Settings.Name,
			"cluster-id", fmt.Sprintf("%x", s.dir.Identity.Cluster), "member-id", fmt.Sprintf("%x", s.dir.Identity.Member), "data-dir", s.dir.Path)
		return
	}
	s.log.Info("ready to serve client requests",
		"name", s.Settings.Name, "listen-client-urls", s.Settings.ListenClientURLs.Strings(),
		"cluster-id", fmt.Sprintf("%x", s.dir.Identity.Cluster), "member-id", fmt.Sprintf("%x", s.dir.Identity.Member), "data-dir", s.dir.Path)
	for _, u := range s.Settings.ListenClientURLs {
		s.log.Info("serving client traffic", "address", u.Host, "tls", u.Scheme == "https" || u.Scheme == "unixs")
	}
}
