// Package proxies implements the commands proxy and gateway, also under the names that etcd gives them.
package proxies

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/system/signals"
)

// ProxyCommand returns the command proxy.
func ProxyCommand(*cli.App) *cobra.Command {
	var f proxyFlags
	cmd := &cobra.Command{
		Use:   "proxy --endpoints HOST:PORT,...",
		Short: "Serve the cluster's APIs on a machine without a member",
		Long: `Run a proxy: programs on this machine connect to 127.0.0.1:23790, and the proxy
forwards their requests to healthy members. It serves all APIs of a member: gRPC,
JSON, the v2 API and /api/v1.

A proxy stores no data. It can be started before the cluster, killed at any time,
and run on every machine. It distributes calls over the healthy members, and follows
membership changes. Without --endpoints and --discovery-srv, it reads KVORUM_ENDPOINTS
and KVORUM_CACERT.

Watches on the same keys share one watch at a member, and all keep-alives share one
stream. With --namespace, clients see only the keys below a prefix, without the
prefix, and can neither read nor change any other key. Leases, members and
maintenance remain cluster-wide.

Lists of services, and DNS with --listen-dns, are served from memory, also while the
cluster is down.

http://127.0.0.1:23790/health reports whether a member can serve calls, and if not,
why; /metrics shows how many watches and keep-alives were combined.`,
		Example: `
kvorum proxy --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
kvorum proxy --discovery-srv example.org
kvorum proxy --endpoints 10.0.0.1:2379 --namespace /team-a/
kvorum proxy --endpoints https://10.0.0.1:2379 --cacert ca.pem --cert proxy.pem --key proxy.key
kvorum proxy --endpoints 10.0.0.1:2379 --listen-addr 0.0.0.0:2379 \
    --cert-file proxy.pem --key-file proxy.key --trusted-ca-file ca.pem

kvorum put a b --endpoints http://127.0.0.1:23790`,
		Args: cobra.NoArgs,
		RunE: f.run,
	}
	f.register(cmd.Flags())
	return cmd
}

// GatewayCommand returns the command gateway.
func GatewayCommand(*cli.App) *cobra.Command {
	var f gatewayFlags
	cmd := &cobra.Command{
		Use:   "gateway --endpoints HOST:PORT,...",
		Short: "Forward TCP connections to the members",
		Long: `Forward TCP connections to the members, round robin. Unlike "kvorum proxy", it does
not interpret them: TLS is between client and member, and a connection stays with the
member that it was forwarded to.`,
		Example: `
kvorum gateway --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
kvorum gateway --discovery-srv example.org --listen-addr 127.0.0.1:2379`,
		Args: cobra.NoArgs,
		RunE: f.run,
	}
	f.register(cmd.Flags())
	return cmd
}

// etcdCommands returns the commands that etcd has besides the server.
func etcdCommands() *cobra.Command {
	root := &cobra.Command{Use: "etcd", SilenceUsage: true, SilenceErrors: true, CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true}}
	under := func(name string, cmd *cobra.Command) {
		parent := &cobra.Command{Use: name, Short: cmd.Short}
		cmd.Use, cmd.Example = "start", ""
		parent.AddCommand(cmd)
		root.AddCommand(parent)
	}
	under("grpc-proxy", ProxyCommand(nil))
	under("gateway", GatewayCommand(nil))
	return root
}

// IsEtcdCommand reports whether args start with one of etcdCommands.
func IsEtcdCommand(args []string) bool {
	return len(args) > 0 && (args[0] == "grpc-proxy" || args[0] == "gateway")
}

// srvFlags are the flags for endpoints in DNS.
type srvFlags struct{ proxy.SRV }

func (f *srvFlags) register(fs *pflag.FlagSet) {
	fs.StringVar(&f.Domain, "discovery-srv", "", "domain whose SRV records name the endpoints; looked up regularly")
	fs.StringVar(&f.Name, "discovery-srv-name", "", "suffix of the service name in those records")
	fs.BoolVar(&f.Insecure, "insecure-discovery", false, "also accept endpoints without TLS")
}

// proxyFlags are the flags of etcd grpc-proxy.
type proxyFlags struct {
	o        proxy.Options
	srv      srvFlags
	autoTLS  bool
	dataDir  string
	min, max string
	sync     time.Duration
	debug    bool
	user     string
	traces   bool
	tracing  tracing.Options

	keepAliveInterval, keepAliveTimeout time.Duration
}

func (f *proxyFlags) register(fs *pflag.FlagSet) {
	fs.SortFlags = false
	fs.StringSliceVar(&f.o.Endpoints, "endpoints", nil, "addresses of members, separated by commas")
	f.srv.register(fs)
	fs.DurationVar(&f.sync, "endpoints-auto-sync-interval", 10*time.Second, "interval between updates of the member list; 0: never")
	fs.StringVar(&f.o.Listen, "listen-addr", proxy.DefaultListen, "address to listen on: host:port or unix:file")
	fs.StringVar(&f.o.Namespace, "namespace", "", "prefix to prepend to all keys")

	fs.StringVar(&f.o.ListenDNS, "listen-dns", "",
		"address on which to answer DNS queries for services, such as 127.0.0.1:8053")
	fs.StringVar(&f.o.DNSDomain, "dns-domain", dnsserver.DefaultDomain, "domain of the DNS names of services")
	fs.StringVar(&f.o.DNSRole, "dns-role", dnsserver.DefaultRole,
		"with authentication, DNS shows the services that this role may read")
	fs.BoolVar(&f.o.DNSUnscaledWeights, "dns-unscaled-weights", false,
		"put the registered weights into SRV records, without scaling them for HAProxy")
	fs.StringVar(&f.o.ConsulDatacenter, "consul-datacenter", "",
		"the only datacenter that Consul's routes accept (default: any)")
	fs.StringVar(&f.user, "services-user", "",
		"NAME:PASSWORD of the user that follows services for DNS and lists (default: $KVORUM_SERVICES_USER)")

	fs.StringVar(&f.o.Upstream.TrustedCAFile, "cacert", "", "CA certificates that verify the members (default: the system's)")
	fs.StringVar(&f.o.Upstream.CertFile, "cert", "", "client certificate for the members")
	fs.StringVar(&f.o.Upstream.KeyFile, "key", "", "private key of the certificate")
	fs.BoolVar(&f.o.Upstream.Insecure, "insecure-skip-tls-verify", false, "do not verify the members' certificates (for tests only)")

	fs.StringVar(&f.o.Clients.CertFile, "cert-file", "", "certificate for clients; enables TLS")
	fs.StringVar(&f.o.Clients.KeyFile, "key-file", "", "private key of the certificate")
	fs.StringVar(&f.o.Clients.TrustedCAFile, "trusted-ca-file", "", "CA certificates that verify clients; requires client certificates")
	fs.StringVar(&f.o.Clients.CRLFile, "client-crl-file", "", "revocation list for client certificates")
	fs.BoolVar(&f.autoTLS, "auto-tls", false, "serve clients with a self-signed certificate, stored in --data-dir")
	fs.StringVar(&f.dataDir, "data-dir", "default.proxy", "directory for the certificate of --auto-tls; nothing else is written")
	fs.IntVar(&f.o.Clients.AutoYears, "self-signed-cert-validity", 1, "validity of the self-signed certificate in years")
	fs.StringSliceVar(&f.o.Clients.CipherSuites, "listen-cipher-suites", nil, "cipher suites of TLS 1.2 for clients (default: Go's)")
	fs.StringVar(&f.min, "tls-min-version", "TLS1.2", "minimum TLS version for clients: TLS1.2 or TLS1.3")
	fs.StringVar(&f.max, "tls-max-version", "", "maximum TLS version for clients (default: Go's)")

	fs.IntVar(&f.o.SendBytesMax, "max-send-bytes", 1536*1024, "maximum request size; should equal the members' --max-request-bytes")
	fs.IntVar(&f.o.ReceiveBytesMax, "max-recv-bytes", math.MaxInt32, "maximum response size")
	fs.Func("max-request-memory", "maximum estimated memory of one response, as a `size` such as 1GiB (default: 60 % of the memory)",
		sizeSetter(&f.o.RequestMemory))
	fs.Func("max-client-memory", "maximum memory for the calls, requests and unread responses of all clients, as a `size` (default: a quarter of the memory, at most 1GiB)",
		sizeSetter(&f.o.ClientMemory))
	fs.Uint32Var(&f.o.ConcurrentStreamsMax, "max-concurrent-streams", math.MaxUint32, "maximum concurrent calls per client connection")
	fs.DurationVar(&f.o.MemberKeepAliveInterval, "dial-keepalive-time", 10*time.Second, "interval between pings on an idle connection to a member")
	fs.DurationVar(&f.o.MemberKeepAliveTimeout, "dial-keepalive-timeout", 5*time.Second, "timeout of a ping to a member")
	fs.DurationVar(&f.o.KeepAliveMinTime, "grpc-keepalive-min-time", 5*time.Second, "disconnect clients that ping more often than this")
	fs.DurationVar(&f.keepAliveInterval, "grpc-keepalive-interval", 2*time.Hour, "interval between pings on an idle client connection; 0: never")
	fs.DurationVar(&f.keepAliveTimeout, "grpc-keepalive-timeout", 20*time.Second, "timeout of a client ping; 0: none")

	fs.StringSliceVar(&f.o.Origins, "cors", nil, "origins of web pages that may use the proxy, as https://HOST:PORT; *: all")
	fs.StringSliceVar(&f.o.Hosts, "host-whitelist", nil, "accepted host names in HTTP requests without TLS; *: all")
	fs.StringVar(&f.o.Metrics, "metrics-addr", "", "additional URL that serves /metrics and /health, as http://127.0.0.1:4379")
	fs.BoolVar(&f.o.Profiles, "enable-pprof", false, "serve /debug/pprof/")
	fs.BoolVar(&f.traces, "enable-distributed-tracing", false, "send traces to an OpenTelemetry collector; the OTEL_* variables apply")
	fs.StringVar(&f.tracing.Address, "distributed-tracing-address", tracing.DefaultAddress, "address of the collector, which receives OTLP over gRPC")
	fs.BoolVar(&f.debug, "debug", false, "log debug messages")
	for _, name := range noEffect {
		fs.String(name, "", "")
		_ = fs.MarkHidden(name)
	}
	for _, name := range noEffectBare {
		fs.Bool(name, false, "")
		_ = fs.MarkHidden(name)
	}
}

// Flags of etcd's proxy that are accepted with a warning and ignored.
var (
	noEffect     = []string{"resolver-prefix", "resolver-ttl", "advertise-client-url", "experimental-leasing-prefix"}
	noEffectBare = []string{"experimental-serializable-ordering", "experimental-enable-grpc-logging", "permit-without-stream"}
)

func (f *proxyFlags) run(cmd *cobra.Command, _ []string) error {
	o := f.o
	o.SRV = f.srv.SRV
	if len(o.Endpoints) == 0 && o.SRV.Domain == "" {
		var err error
		if o.Endpoints, err = defaultEndpoints(cmd, o.Listen); err != nil {
			return err
		}
		if !underEtcdName(cmd) {
			// KVORUM_CERT is not read: all clients of the proxy would act as that certificate's user.
			o.Upstream.TrustedCAFile = cmp.Or(o.Upstream.TrustedCAFile, os.Getenv("KVORUM_CACERT"))
		}
	}
	o.Logger = proxyLogger(cmd, f.debug)
	for _, name := range append(slices.Clone(noEffect), noEffectBare...) {
		if cmd.Flags().Changed(name) {
			o.Logger.Warn("--" + name + " has no effect: " + withoutEffect(name))
		}
	}
	if user := cmp.Or(f.user, os.Getenv("KVORUM_SERVICES_USER")); user != "" {
		var ok bool
		if o.ServicesUser, o.ServicesPassword, ok = strings.Cut(user, ":"); !ok || o.ServicesUser == "" {
			return errors.New("--services-user and KVORUM_SERVICES_USER must have the form NAME:PASSWORD")
		}
	}
	var err error
	if o.Clients.Min, err = tlsVersion("tls-min-version", f.min); err != nil {
		return err
	}
	if o.Clients.Max, err = tlsVersion("tls-max-version", f.max); err != nil {
		return err
	}
	if f.autoTLS {
		o.Clients.AutoDir = f.dataDir
	}
	if o.SyncInterval = f.sync; o.SyncInterval == 0 {
		o.SyncInterval = -1
	}
	if o.MemberKeepAliveInterval == 0 {
		o.MemberKeepAliveInterval = -1
	}
	if o.KeepAliveInterval = f.keepAliveInterval; o.KeepAliveInterval == 0 {
		o.KeepAliveInterval = -1
	}
	if o.KeepAliveTimeout = f.keepAliveTimeout; o.KeepAliveTimeout == 0 {
		o.KeepAliveTimeout = -1
	}
	if f.traces {
		host, _ := os.Hostname()
		f.tracing.Instance = "proxy on " + host
		o.Tracing = &f.tracing
	}
	o.Listening = ready
	ctx, stop := signals.UntilStopped(syscall.SIGHUP)
	defer stop()
	tuning.PrepareProxy(ctx)
	return proxy.Run(ctx, o)
}

func withoutEffect(name string) string {
	switch {
	case strings.HasPrefix(name, "resolver"), name == "advertise-client-url":
		return "the member list is returned unchanged, without proxies"
	case name == "experimental-leasing-prefix":
		return "every read is served by a member"
	case name == "experimental-serializable-ordering":
		return "use linearizable reads instead"
	case name == "permit-without-stream":
		return "idle connections to members are always pinged"
	}
	return "gRPC has no log of its own"
}

// gatewayFlags are the flags of etcd gateway.
type gatewayFlags struct {
	o   proxy.TCPOptions
	srv srvFlags
	ca  string
}

func (f *gatewayFlags) register(fs *pflag.FlagSet) {
	fs.SortFlags = false
	fs.StringSliceVar(&f.o.Endpoints, "endpoints", nil, "addresses of members, separated by commas")
	f.srv.register(fs)
	fs.StringVar(&f.o.Listen, "listen-addr", proxy.DefaultListen, "address to listen on")
	fs.DurationVar(&f.o.RetryDelay, "retry-delay", time.Minute, "time before an unreachable member is retried, unless no other member is reachable")
	fs.StringVar(&f.ca, "trusted-ca-file", "", "")
	_ = fs.MarkHidden("trusted-ca-file")
}

func (f *gatewayFlags) run(cmd *cobra.Command, _ []string) error {
	o := f.o
	if len(o.Endpoints) == 0 && f.srv.Domain == "" {
		var err error
		if o.Endpoints, err = defaultEndpoints(cmd, o.Listen); err != nil {
			return err
		}
	}
	if f.srv.Domain != "" {
		o.Lookup = f.srv.Lookup
	}
	o.Logger = proxyLogger(cmd, false)
	if f.ca != "" {
		o.Logger.Warn("--trusted-ca-file has no effect: clients verify the member themselves")
	}
	o.Listening = ready
	ctx, stop := signals.UntilStopped(syscall.SIGHUP)
	defer stop()
	return proxy.RunTCP(ctx, o)
}

// underEtcdName reports whether the command was started as a subcommand of etcd.
func underEtcdName(cmd *cobra.Command) bool { return cmd.Root().Name() == "etcd" }

// defaultEndpoints returns the endpoints of a command line that names none: those of KVORUM_ENDPOINTS, except under etcd's name,
// or else the default of all commands. Either may be meant for the proxy's clients, and name the proxy itself.
func defaultEndpoints(cmd *cobra.Command, listen string) ([]string, error) {
	if underEtcdName(cmd) {
		return []string{cli.DefaultEndpoint}, nil
	}
	example := cmd.CommandPath() + " --endpoints 10.0.0.1:2379,10.0.0.2:2379"
	variable := os.Getenv("KVORUM_ENDPOINTS")
	switch {
	case variable == "" && reaches(cli.DefaultEndpoint, listen):
		return nil, fmt.Errorf("--endpoints is required, because this command listens on the default endpoint, for example: %s", example)
	case variable == "":
		return []string{cli.DefaultEndpoint}, nil
	}
	endpoints := strings.Split(variable, ",")
	for _, endpoint := range endpoints {
		if reaches(endpoint, listen) {
			return nil, fmt.Errorf("KVORUM_ENDPOINTS names %s, where this command listens: name the members, for example: %s",
				endpoint, example)
		}
	}
	return endpoints, nil
}

// reaches reports whether an endpoint is a listen address, or a loopback address with its port. It resolves no names.
func reaches(endpoint, listen string) bool {
	split := func(address string) (host, port string) {
		if _, rest, ok := strings.Cut(address, "://"); ok {
			address = rest
		}
		host, port, err := net.SplitHostPort(strings.TrimSpace(address))
		switch {
		case err != nil:
			return address, ""
		case slices.Contains([]string{"", "0.0.0.0", "::", "::1", "127.0.0.1"}, host):
			return "localhost", port
		}
		return host, port
	}
	host, port := split(endpoint)
	listenHost, listenPort := split(listen)
	return host == listenHost && port == listenPort
}

func tlsVersion(flag, name string) (uint16, error) {
	switch name {
	case "":
		return 0, nil
	case "TLS1.2":
		return tls.VersionTLS12, nil
	case "TLS1.3":
		return tls.VersionTLS13, nil
	}
	return 0, fmt.Errorf("--%s: %q is not TLS1.2 or TLS1.3", flag, name)
}

func proxyLogger(cmd *cobra.Command, debug bool) *slog.Logger {
	level := slog.LevelInfo
	if debug {
		level = slog.LevelDebug
	}
	if !underEtcdName(cmd) && term.IsTerminal(int(os.Stderr.Fd())) {
		return logging.NewTerminal(logging.Stderr, level)
	}
	return logging.New(logging.Stderr, level)
}

// ready notifies systemd.
func ready(net.Addr) { _, _ = daemon.SdNotify(false, daemon.SdNotifyReady) }

// RunEtcdCommand runs one of etcdCommands, and returns the exit code.
func RunEtcdCommand(args []string) int {
	root := etcdCommands()
	root.SetArgs(args)
	return cli.Run(context.Background(), root)
}

// sizeSetter returns a function that parses the value of a flag into a number of bytes.
func sizeSetter(bytes *int64) func(string) error {
	return func(text string) error {
		n, err := humanize.ParseBytes(text)
		if err != nil || n > math.MaxInt64 {
			return errors.New("must be a number of bytes such as 2147483648 or 2GiB")
		}
		*bytes = int64(n)
		return nil
	}
}
