package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/standby"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// This file maps the settings of a server to the options of its packages.

func logDir(s *config.Server, dir *bootstrap.DataDir) string {
	return cmp.Or(s.WALDir, filepath.Join(dir.Path, datadir.Log))
}

func memberOptions(s *config.Server, dir *bootstrap.DataDir, genesis state.Genesis, l *listeners, metrics *metric.Registry, log *slog.Logger) member.Options {
	memory := memoryLimits(s)
	var compactHashCheck time.Duration
	if s.FeatureGates.Enabled(config.CompactHashCheck) {
		compactHashCheck = s.CompactHashCheckTime
	}
	var verify func(net.Conn, uint64) error
	if s.PeerTLS.Cluster {
		trustLocal := trustsLocal(s)
		verify = func(conn net.Conn, id uint64) error { return verifyMember(conn, id, trustLocal) }
	}
	var staleness time.Duration
	if s.Replica {
		staleness = s.ReplicaMaxStaleness
	}
	tableFiles, _ := shareFiles(host.FileLimit())
	return member.Options{
		FS: privateFS{vfs.Default}, Cluster: dir.Identity.Cluster, ID: dir.Identity.Member,
		Fresh: !dir.Identity.Started, Genesis: genesis, Others: dir.Identity.OtherMembers(),
		Witness: s.Witness, AdjustReserve: dir.KeepReserve,
		ForceNew: s.ForceNewCluster && dir.Identity.Started && !dir.Identity.Forced,
		Expected: member.ExpectedIdentity{Dir: dir.Path, Name: s.Name, PeerURLs: s.InitialAdvertisePeerURLs.Strings()},

		State: state.Options{Dir: filepath.Join(dir.Path, datadir.Table), ValueCacheBytes: memory.ValueCache, MemtableBytes: uint64(memory.Memtable), FilesMax: tableFiles},
		Replica: replica.Options[state.Outcome]{
			Tick:          s.HeartbeatInterval,
			CampaignEarly: s.InitialElectionTickAdvance,
			TimeoutTicks:  uint64(requestTimeout(s) / s.HeartbeatInterval),
			WaitingMax:    s.MaxWaitingRequests,
			WaitingBytes:  memory.PendingWrites,
			Core: replica.CoreOptions{
				ElectionTicks: int(s.ElectionTimeout / s.HeartbeatInterval), NoPreVote: !s.PreVote,
				NoSuspicion: s.ElectionTimeout > time.Second, // the operator raised the timeout to tolerate pauses
			},
			Log: replica.LogOptions{
				KeepEntries:  int(min(s.SnapshotCatchUpEntries, math.MaxInt32)),
				AwaitedBytes: awaitedBytes(memory.AwaitedLog, host.Look(logDir(s, dir)).DiskFree),
				WAL:          wal.Options{Dir: logDir(s, dir), UnsafeNoSync: s.UnsafeNoFsync},
			},
		},
		PeerListener: l.peers.Matching(),
		Peers: &peer.Options{
			Dial:   newPeerDialer(s, l),
			Verify: verify, Authenticated: authenticated,
			Requested:   listen.Keep,
			Dir:         filepath.Join(dir.Path, datadir.Received),
			ReadTimeout: s.RaftReadTimeout, WriteTimeout: s.RaftWriteTimeout,
			NoCallbacks: s.PeerTLS.CRLFile != "" || len(s.PeerTLS.AllowedCNs) > 0 || len(s.PeerTLS.AllowedHostnames) > 0,
		},
		Watch: watch.Options{ProgressInterval: s.WatchProgressNotifyInterval},

		FlushEntries:     s.SnapshotCount,
		SweepBatch:       s.CompactionBatchLimit,
		SweepRest:        s.CompactionSleepInterval,
		SlowApply:        s.Log.SlowApply,
		CorruptCheck:     s.CorruptCheckTime,
		CompactHashCheck: compactHashCheck,
		Compaction:       leader.Compaction{Period: s.AutoCompaction.Period, Revisions: s.AutoCompaction.Revisions},

		Autopilot:  autopilotSettings(s),
		HoldFormat: s.HoldFormat,
		Spare:      s.Spare,
		Priority:   s.LeaderPriority,

		ReplicaStaleness: staleness,

		Metrics: metrics,
		Log:     log,
	}
}

func autopilotSettings(s *config.Server) leader.AutopilotSettings {
	return leader.AutopilotSettings{
		Off: !s.Autopilot, QuotaBytes: s.Requests.Quota(),
		RequestBytesMax: s.Requests.MaxRequestBytes, CompactsEarly: s.AutoCompaction.WhenFull,
	}
}

func bootstrapOptions(s *config.Server, l *listeners, joining *bootstrap.Handler, log *slog.Logger) bootstrap.Options {
	o := bootstrap.Options{
		Settings: s,
		DialPeer: newPeerDialer(s, l), PeerScheme: "http",
		DialClient: newDialer(l.dial, l.peerCredentials), ClientScheme: "http",
		Handler: joining, Logger: log,
	}
	if l.peerCredentials != nil {
		o.PeerScheme = "https"
	}
	if l.credentials != nil {
		o.DialClient, o.ClientScheme = newDialer(l.dial, l.credentials), "https"
	}
	return o
}

// newFollower returns the follower, which replicates another cluster while this member leads.
func newFollower(s *config.Server, dir *bootstrap.DataDir, m *member.Member, metrics *metric.Registry, log *slog.Logger) (*standby.Follower, error) {
	source, err := followSource(s, log)
	if err != nil {
		return nil, err
	}
	f := standby.New(standby.Options{Source: *source, NewClient: tlsfiles.NewClient, Dir: dir.Path, Metrics: metrics, Log: log}, m)
	m.Handle(standby.CallStatus, f.HandleStatus)
	m.Handle(standby.CallPromote, f.HandlePromote)
	m.AddLeaderTask(f.Run)
	return f, nil
}

// followSource returns the connection settings of --follow, which are zero if it is not set.
func followSource(s *config.Server, log *slog.Logger) (*clientv3.Config, error) {
	if len(s.Follow.Endpoints) == 0 {
		return new(clientv3.Config), nil
	}
	spec := &clientv3.ConfigSpec{Endpoints: s.Follow.Endpoints, Secure: &clientv3.SecureConfig{InsecureTransport: true}} // clear text, unless the URLs say https
	if s.Follow.User != "" {
		user, password, both := strings.Cut(s.Follow.User, ":")
		if !both {
			password = s.Follow.Password
		}
		spec.Auth = &clientv3.AuthConfig{Username: user, Password: password}
	}
	source, err := clientv3.NewClientConfig(spec, zap.NewNop())
	if err != nil {
		return nil, fmt.Errorf("--follow: %w", err)
	}
	warn := func(problem error) { log.Warn("a file for --follow needs attention", "error", problem) }
	files := tlsfiles.Files{Cert: s.Follow.CertFile, Key: s.Follow.KeyFile, CA: s.Follow.CAFile, Warn: warn}
	if err := files.Apply(source); err != nil {
		return nil, fmt.Errorf("--follow: %w", err)
	}
	return source, nil
}

// newTracer returns nil if tracing is off. It is off, too, if its settings are wrong: they must not stop a database.
func newTracer(s *config.Server, metrics *metric.Registry, log *slog.Logger) *tracing.Tracer {
	t := s.Tracing
	if !t.Enabled {
		tracing.Counters(metrics)
		return nil
	}
	tracer, err := tracing.New(tracing.Options{
		Address: t.Address, Service: t.Service, Instance: cmp.Or(t.Instance, s.Name), PerMillion: t.PerMillion,
		Metrics: metrics, Logger: log,
	})
	if err != nil {
		log.Error("tracing is disabled: correct --distributed-tracing-address", "error", err)
		tracing.Counters(metrics)
		return nil
	}
	return tracer
}

func auditOptions(a config.Audit, dir *bootstrap.DataDir, metrics *metric.Registry, log *slog.Logger) audit.Options {
	return audit.Options{
		Off: a.Level == "off", Reads: a.Level == "all", Path: cmp.Or(a.File, filepath.Join(dir.Path, "audit.log")),
		MaxBytes: a.MaxBytes, MaxFiles: a.MaxFiles, MaxAge: a.MaxAge, Metrics: metrics, Logger: log,
	}
}

// newArchiver returns nil if there are no automatic backups.
func newArchiver(s *config.Server, metrics *metric.Registry, log *slog.Logger) (*archiver.Archiver, error) {
	b := s.Backup
	if b.To == "" {
		return nil, nil
	}
	to, err := archive.Open(archive.Options{Location: b.To, Recipients: b.Recipients})
	if err != nil {
		return nil, fmt.Errorf("automatic backups: %w", err)
	}
	return archiver.New(archiver.Options{
		Archive: to, Location: b.To, Pieces: b.Pieces, DataDir: s.DataDir, Interval: b.Interval, Changes: b.Changes, Keep: archive.Retention{Count: b.Keep, Age: b.KeepAge, Interval: b.Interval}, Metrics: metrics, Log: log,
	}), nil
}

// apiOptions reads the keys for tokens of type jwt, so it can fail.
func apiOptions(s *config.Server, metrics *metric.Registry, log *slog.Logger) (api.Options, error) {
	var jwt *api.JWT
	if t := s.AuthToken; t.Kind == "jwt" {
		var err error
		jwt, err = api.NewJWT(api.JWTOptions{Method: t.SignMethod, PublicKeyFile: t.PublicKeyFile, PrivateKeyFile: t.PrivateKeyFile, TTL: t.TTL})
		if err != nil {
			return api.Options{}, fmt.Errorf("--auth-token: %w", err)
		}
	}
	var features []api.Feature
	s.FeatureGates.All(func(gate config.Gate, stage string, on bool) {
		features = append(features, api.Feature{Name: string(gate), Stage: stage, Enabled: on})
	})
	return api.Options{
		Features:        features,
		RequestTimeout:  requestTimeout(s),
		LeaderTimeout:   3 * s.ElectionTimeout, // as in etcd; longer than an election
		Requests:        s.Requests,
		LeaseSecondsMin: leaseSecondsMin(s.ElectionTimeout),
		// With operator-provided certificates, any peer URL is accepted, as in etcd.
		PeersUseTLS:     s.PeerTLS.Cluster && peersUseTLS(s),
		LocalPeersClear: trustsLocal(s),

		NoConsole:       s.Console == "off",
		ReadOnlyConsole: s.Console == "readonly",
		ConsoleFiles:    consoleFiles(s),
		ClusterName:     clusterName(s),
		Founders:        initialMemberNames(s),

		Follow: strings.Join(s.Follow.Endpoints, ","),

		JWT:              jwt,
		CertificateUsers: s.ClientTLS.ClientCertAuth || s.ClientTLS.Cluster,

		Metrics:       metrics,
		CallDurations: s.Metrics == "extensive",
		Logger:        log,
	}, nil
}

// initialMemberNames returns the names in --initial-cluster by member ID. The replicated state has no names until there
// is a quorum.
func initialMemberNames(s *config.Server) map[uint64]string {
	names := map[uint64]string{}
	for _, seed := range s.InitialCluster {
		names[seed.MemberID(s.InitialClusterToken)] = seed.Name
	}
	return names
}

// effective returns the settings in effect: live settings from the last reload, and all others from startup.
func (s *Server) effective() (all []api.Setting) {
	reloaded := s.reloaded.Load().Effective()
	for i, one := range s.configured.Effective() {
		if one.Live {
			one = reloaded[i]
		}
		all = append(all, api.Setting{Name: one.Name, Value: one.Value, Source: one.Source, From: one.From, Equal: one.Equal})
	}
	return all
}

// clusterName returns the token of the cluster if it was chosen, since operators use names such as
// prod-eu for it.
func clusterName(s *config.Server) string {
	if s.InitialClusterToken == config.DefaultToken {
		return ""
	}
	return s.InitialClusterToken
}

func rpcOptions(s *config.Server, messageBytesMax int, metrics *metric.Registry) rpc.Options {
	return rpc.Options{
		TLS:                  listen.ConnectionState,
		Requested:            listen.Keep,
		UrgentMethods:        []string{pb.Lease_LeaseKeepAlive_FullMethodName},
		ReceiveBytesMax:      messageBytesMax,
		ConcurrentStreamsMax: s.MaxConcurrentStreams,
		PingIntervalMin:      zeroMeansNever(s.KeepAliveMinTime),
		PingWithoutStream:    true,
		KeepaliveInterval:    zeroMeansNever(s.KeepAliveInterval),
		KeepaliveTimeout:     zeroMeansNever(s.KeepAliveTimeout),
		HeldBytesMax:         int(min(memoryLimits(s).Clients, math.MaxInt)),
		Metrics:              metrics,
	}
}

// requestTimeout is how long a request may wait: as long as it takes to notice that
// the leader is gone and to elect another, and five seconds more.
func requestTimeout(s *config.Server) time.Duration { return 5*time.Second + 2*s.ElectionTimeout }

// leaseSecondsMin returns the minimum lease TTL in seconds: 1.5 election timeouts, rounded up, so that a lease outlasts
// an election.
func leaseSecondsMin(election time.Duration) int64 {
	return int64((election*3/2 + time.Second - 1) / time.Second)
}

// zeroMeansNever converts a setting that 0 disables to an option whose 0 is the
// default.
func zeroMeansNever(d time.Duration) time.Duration {
	if d == 0 {
		return -1
	}
	return d
}
