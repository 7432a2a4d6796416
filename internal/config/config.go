// Package config parses and checks the settings of a server. It reads the
// configuration file and looks up host names; it never logs, creates files or
// changes the data directory.
//
// Every setting is declared once, in settings.go. Flags, environment variables,
// keys of the file, the help text and the settings in the start-up log are
// derived from that table.
//
// CF1: a flag wins over a variable, a variable over the file, the file over
// the default. A setting given twice is never an error; a note names the source
// that won.
// CF2: every command line of etcd 3.4 to 3.7 is accepted. Removed flags set their
// replacement or are ignored with a note. The exception is a new member that
// would store data in the wrong place without them: see checkUnmet.
package config

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// Server is one complete, checked set of settings. Durations, sizes and
// addresses are already typed; lists are nil when empty.
type Server struct {
	given       map[string]given // where the values come from; the others are defaults
	derivedHost string           // see DerivedHost
	misspelt    []string         // see Misspelt

	Witness bool // see ParseWitness

	// Member
	Name                       string
	DataDir                    string
	WALDir                     string // "": in DataDir
	EtcdLayout                 bool   // the program is called etcd, so a new member keeps its files in DataDir/member
	DataDirLinks               bool   // a DataDir with that layout has links to those files
	ConvertEtcdData            bool
	SnapshotCount              uint64
	HeartbeatInterval          time.Duration
	ElectionTimeout            time.Duration
	InitialElectionTickAdvance bool
	ListenPeerURLs             URLs
	ListenClientURLs           URLs
	ListenClientHTTPURLs       URLs
	MaxSnapshots               uint64
	MaxWALs                    uint64
	MemoryLock                 bool
	ValueCacheBytes            int64 // 0: a quarter of memory
	BackendFreelist            string
	BackendBatchInterval       time.Duration
	BackendBatchLimit          int64
	Requests                   Requests
	MaxClientMemory            int64 // 0: depends on the memory
	MaxConcurrentStreams       uint32
	MaxConnections             int // 0: as many as the limit of open files allows
	MaxWaitingRequests         int
	MaxWaitingBytes            int64
	KeepAliveMinTime           time.Duration
	KeepAliveInterval          time.Duration // 0: never ping a client
	KeepAliveTimeout           time.Duration
	ReusePort                  bool
	ReuseAddress               bool
	Console                    string // "on", "readonly", "api" or "off"
	ListenDNS                  string // empty: no DNS
	DNSDomain                  string
	DNSUnscaledWeights         bool
	DNSRole                    string
	RaftReadTimeout            time.Duration
	RaftWriteTimeout           time.Duration
	FeatureGates               Gates

	// Clustering
	InitialAdvertisePeerURLs URLs
	InitialCluster           InitialCluster // nil when discovered or joined
	InitialClusterState      string         // "new", "existing" or "auto"
	InitialClusterToken      string
	AdvertiseClientURLs      URLs
	Join                     []string // members of a running cluster to join
	// Spare is how long a voter must be unreachable before this member replaces it; 0 if this is not a spare.
	Spare               time.Duration
	Replica             bool          // serves clients, and never gets a vote
	ReplicaMaxStaleness time.Duration // how long a replica serves after it was last known to be up to date
	JoinToken           string        // authorizes joining, and identifies the cluster
	AuthorityFile       string        // file with the cluster's CA; used by a member without data
	Host                string        // address or name of this machine, for URLs that are not set
	Discovery           Discovery
	Follow              Follow
	PreVote             bool
	LeaderPriority      int // leadership returns to the voter with the highest one
	AutoCompaction      AutoCompaction
	V2Deprecation       string

	// Security
	ClientTLS          TLS // the client port, and metrics under https
	PeerTLS            TLS
	CipherSuites       []string // names; empty: Go's choice
	TLSMin, TLSMax     TLSVersion
	SelfSignedValidity time.Duration
	CORS               []string // "*": every origin
	HostWhitelist      []string // "*": every host

	// Auth
	AuthToken AuthToken

	InitialRootPasswordFile string
	OpenAccess              bool

	// Audit log
	Audit Audit

	// Backups
	Backup Backup

	// Profiling and monitoring
	Metrics           string // "basic" or "extensive"
	ListenMetricsURLs URLs

	// Logging and tracing
	Log     Log
	Tracing Tracing

	// Features
	Autopilot                   bool
	HoldFormat                  bool
	CorruptCheckTime            time.Duration // 0: never
	CompactHashCheckTime        time.Duration
	CompactionBatchLimit        int
	CompactionSleepInterval     time.Duration
	WatchProgressNotifyInterval time.Duration
	BootstrapDefragMegabytes    uint64
	DowngradeCheckTime          time.Duration
	SnapshotCatchUpEntries      uint64

	// Unsafe
	ForceNewCluster bool
	UnsafeNoFsync   bool
}

// TLS holds the TLS settings of the client port or the peer port.
type TLS struct {
	CertFile         string
	KeyFile          string
	ClientCertFile   string // for outgoing connections; "": CertFile
	ClientKeyFile    string
	TrustedCAFile    string
	CRLFile          string
	ClientCertAuth   bool
	AllowedCNs       []string
	AllowedHostnames []string
	Auto             bool // create a self-signed certificate if CertFile is empty
	Cluster          bool // use a certificate issued by the cluster's own CA
	ByDefault        bool // TLS is enabled by default, not by an explicit setting
	SkipClientSAN    bool
}

// Discovery configures how a new cluster finds its members: through another etcd
// cluster, or through SRV records.
type Discovery struct {
	Token              string
	Endpoints          []string
	DialTimeout        time.Duration
	RequestTimeout     time.Duration
	KeepAliveTime      time.Duration
	KeepAliveTimeout   time.Duration
	InsecureTransport  bool
	InsecureSkipVerify bool
	CertFile           string
	KeyFile            string
	CAFile             string
	User               string
	Password           string
	SRV                string // DNS domain
	SRVName            string
}

// Follow is another cluster that a new one copies and follows.
type Follow struct {
	Endpoints []string // URLs
	CertFile  string
	KeyFile   string
	CAFile    string
	User      string
	Password  string
}

// AutoCompaction holds how much history to keep. At most one of Period and
// Revisions is positive; if both are zero there is no automatic compaction.
type AutoCompaction struct {
	Mode      string // "periodic" or "revision"
	Retention string // as given
	WhenFull  bool   // compact old history instead of refusing writes

	Period    time.Duration // derived from Retention
	Revisions int64         // derived from Retention
}

// Log configures the log.
type Log struct {
	Outputs  []string // "default", "stderr", "stdout", "systemd/journal" or files
	Level    string
	Format   string // "json" or "console"
	Rotate   bool
	Rotation Rotation

	SlowApply time.Duration // entries that take longer to apply are logged
}

// MinLevel returns the minimum level that is logged.
func (l Log) MinLevel() slog.Level {
	switch l.Level {
	case "debug":
		return slog.LevelDebug
	case "warn":
		return slog.LevelWarn
	case "error", "panic", "fatal":
		return slog.LevelError
	}
	return slog.LevelInfo
}

// Audit configures the audit log.
type Audit struct {
	Level    string // "off", "writes" or "all"
	File     string // "": in DataDir
	MaxBytes int64
	MaxFiles int           // 0: no limit
	MaxAge   time.Duration // 0: no limit
}

// Backup configures automatic backups.
type Backup struct {
	To         string // "": none
	Interval   time.Duration
	Changes    time.Duration // 0: changes between backups are not saved
	Keep       int           // 0: no limit
	KeepAge    time.Duration // 0: no limit
	Recipients []string      // nil: backups are not encrypted
	Pieces     bool          // store deduplicated pieces instead of whole files
}

// Rotation is etcd's configuration of log rotation.
type Rotation struct {
	MaxMegabytes int  `json:"maxsize"`
	MaxAgeDays   int  `json:"maxage"`     // 0: no limit
	MaxBackups   int  `json:"maxbackups"` // 0: no limit
	LocalTime    bool `json:"localtime"`
	Compress     bool `json:"compress"`
}

// Tracing says where traces are sent.
type Tracing struct {
	Enabled    bool
	Address    string // OTLP over gRPC
	Service    string
	Instance   string // "": the name of the member
	PerMillion int    // sampled spans of a million; 0: only those that a caller samples
}

// Note is a remark on the settings, to be logged. After one with slog.LevelError, a server must not start.
type Note struct {
	Level slog.Level
	Text  string
}

// UsageError reports a command line or environment that cannot be parsed. The
// process exits with 2 for such an error, and with 1 for settings that can be
// parsed but are invalid.
type UsageError struct{ text string }

// Error implements error.
func (e *UsageError) Error() string { return e.text }

func usage(format string, args ...any) error { return &UsageError{fmt.Sprintf(format, args...)} }

// Parse returns these for --help and --version.
var (
	ErrHelp    = flag.ErrHelp
	ErrVersion = errors.New("config: version requested")
)

// Defaults returns the default of each setting. Unlike Parse, it derives nothing from the host or from other settings.
func Defaults() *Server {
	s := new(Server)
	for _, row := range rows(settings(s)) {
		row.setDefault()
	}
	return s
}

// Parse returns the settings of a server from its arguments (without the
// program's name), its environment ("KEY=value") and the configuration file that
// they name. called is the name of the program: "etcd" uses etcd's default data
// directory and its layout. The notes are valid even if there is an error.
func Parse(args, env []string, called string) (*Server, []Note, error) {
	s := new(Server)
	p := newParser(s, env, called)
	p.clearByDefault = called == "etcd"
	err := p.parse(s, args, env)
	return s, p.notes, err
}

func newParser(s *Server, env []string, called string) *parser {
	s.EtcdLayout = called == "etcd"
	return &parser{
		table:   settings(s),
		given:   make(map[string]given),
		gates:   make(map[Gate]bool),
		removed: make(map[string]given),
		home:    homeOf(env, called),
		address: routeAddress,
		named:   netaddr.Named,
		asEtcd:  s.EtcdLayout,
	}
}

func (p *parser) parse(s *Server, args, env []string) error {
	flags, err := p.readFlags(args)
	if err != nil {
		return err
	}
	variables := p.readVariables(env)

	overrides, file := slices.Concat(variables, flags), fileNamed(flags, variables)
	if file != "" {
		if err := p.readFile(file); err != nil {
			return err
		}
	}
	if p.isGiven("data-dir") {
		overrides = slices.DeleteFunc(overrides, func(g given) bool { return isUnusedUnitDefault(g, env) })
	}
	err = p.merge(s, overrides)
	p.checkMistakes(s, overrides)
	if file != "" {
		p.compareWithEtcd(s, file, overrides)
	}
	return err
}

// merge applies the settings of the file, if one was read, and overrides in ascending rank: later values win.
func (p *parser) merge(s *Server, overrides []given) error {
	for _, g := range overrides {
		p.give(g)
	}
	if s.Witness {
		p.dropClientSettings()
	}
	return p.apply(s)
}

// apply sets all settings from their defaults and the given values.
func (p *parser) apply(s *Server) error {
	s.given = p.given
	var errs []error
	for _, row := range p.rows() {
		row.setDefault()
		g, ok := p.given[row.name]
		if !ok {
			continue
		}
		byDefault := row.value.show()
		if err := g.setOn(row.value); err != nil {
			errs = append(errs, p.reject(s, row, g, err))
			continue
		}
		if why := g.ambiguity(row.value); why != "" {
			p.note(slog.LevelWarn, "%s: %s", g.from, why)
		}
		if !row.secret && slices.ContainsFunc(append([]string{g.text}, g.items...), unexpanded.MatchString) {
			p.note(slog.LevelWarn, "%s=%s is used literally: write a path without $ and ~", g.from,
				hidePasswords(cmp.Or(g.text, strings.Join(g.items, ","))))
		}
		if row.note != "" {
			p.note(slog.LevelWarn, "%s", row.note)
		}
		if reason, ok := strings.CutPrefix(row.help, inert); ok && row.note == "" && row.value.show() != byDefault {
			p.note(slog.LevelWarn, "--%s has no effect: %s", row.name, strings.TrimSuffix(reason, "."))
		}
	}
	p.deriveGates(s)
	return errors.Join(append(errs, p.derive(s))...)
}

// parser collects the given values from all sources before any is validated.
type parser struct {
	table    []group
	given    map[string]given // by the name of the setting
	gates    map[Gate]bool    // set by flags that --feature-gates has replaced
	removed  map[string]given // flags without a replacement that a new member cannot ignore
	misspelt []string         // see unknown
	notes    []Note
	home     func(name string) (string, error)                        // default data directory of a member
	address  func(to ...string) (string, error)                       // address of this machine, as seen from the given ones
	named    func(ctx context.Context, name string) ([]string, error) // addresses of this machine with a name

	asEtcd         bool // the program is called etcd
	clearByDefault bool // members use TLS only if a setting asks for it, as in etcd
}

func (p *parser) note(level slog.Level, format string, args ...any) {
	p.notes = append(p.notes, Note{Level: level, Text: fmt.Sprintf(format, args...)})
}

func (p *parser) isGiven(name string) bool {
	_, ok := p.given[name]
	return ok
}

// give records g, which replaces earlier values of the same setting.
func (p *parser) give(g given) {
	name, g, ok := p.translate(g)
	if !ok {
		return
	}
	switch before, ok := p.given[name]; {
	case !ok:
	case before.rank != g.rank:
		p.note(slog.LevelInfo, "%s overrides %s", g.from, before.from)
	case g.rank == rankFlag && name == "feature-gates": // etcd merges them
		g.text = before.text + "," + g.text
	case g.from == before.from && g.text == before.text: // a file of variables repeats a line
	case g.rank != rankFlag: // scripts append flags to replace earlier ones
		p.note(slog.LevelWarn, "%s overrides %s", g.from, before.from)
	}
	p.given[name] = g
}

// setDefault sets the setting to its default. It panics if that is invalid.
func (row setting) setDefault() {
	if err := row.value.set(row.def); err != nil {
		panic("config: default of --" + row.name + ": " + err.Error())
	}
}

func (p *parser) rows() []setting { return rows(p.table) }

func rows(table []group) []setting {
	var all []setting
	for _, g := range table {
		all = append(all, g.settings...)
	}
	return all
}

// Dump returns every setting by the name of its flag, for the start-up log.
// Secrets are left out.
func (s *Server) Dump() []slog.Attr {
	var attrs []slog.Attr
	for _, row := range rows(settings(s)) {
		switch {
		case row.hidden:
		case row.secret:
			attrs = append(attrs, slog.Bool(row.name+"-given", row.value.show() != ""))
		default:
			attrs = append(attrs, slog.Any(row.name, withoutPasswords(row.value.show())))
		}
	}
	return attrs
}

func sortedKeys[K ~string, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
