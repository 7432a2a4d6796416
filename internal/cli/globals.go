package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/srv"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/grpclog"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/textfile"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// DefaultEndpoint is the default of --endpoints.
const DefaultEndpoint = cluster.DefaultEndpoint

// StepBytesMax is the largest transaction that clients can send with the default --max-request-bytes.
const StepBytesMax = 2<<20 - 64<<10

// FormBytesMax is the largest request that the v2 API accepts.
const FormBytesMax = 10 << 20

// Globals are the flags of all commands. Names, defaults and environment
// variables are the same as in etcdctl.
type Globals struct {
	Endpoints        []string
	DialTimeout      time.Duration
	CommandTimeout   time.Duration
	keepaliveTime    time.Duration
	keepaliveTimeout time.Duration
	MaxRequestBytes  int
	maxRecvBytes     int

	Cert, Key, CACert  string
	InsecureTransport  bool
	insecureSkipVerify bool

	DiscoverySrv      string
	discoverySrvName  string
	InsecureDiscovery bool

	User, password, token string
	markedPassword        bool // the password followed a byte order mark: see resolveMark
	pipedPassword         bool // the password was the first line of standard input, which is not a terminal

	WriteOut string
	Hex      bool
	Debug    bool
}

// Register adds the flags to a flag set.
func (g *Globals) Register(fs *pflag.FlagSet) {
	fs.StringSliceVar(&g.Endpoints, "endpoints", []string{DefaultEndpoint}, "client addresses of the members, separated by commas")
	fs.DurationVar(&g.DialTimeout, "dial-timeout", cluster.DefaultDialTimeout, "timeout for connecting and logging in")
	fs.DurationVar(&g.CommandTimeout, "command-timeout", cluster.DefaultTimeout, "timeout for a request, including connecting")
	fs.DurationVar(&g.keepaliveTime, "keepalive-time", 2*time.Second, "time without activity after which the server is pinged; gRPC waits at least 10s")
	fs.DurationVar(&g.keepaliveTimeout, "keepalive-timeout", 6*time.Second, "timeout for the response to a ping")
	fs.IntVar(&g.MaxRequestBytes, "max-request-bytes", 0, "maximum size of a request, in bytes (0: 2 MiB)")
	fs.IntVar(&g.maxRecvBytes, "max-recv-bytes", 0, "maximum size of a response, in bytes (0: 2 GiB)")

	fs.StringVar(&g.Cert, "cert", "", "file with the client certificate")
	fs.StringVar(&g.Key, "key", "", "file with the private key of the client certificate")
	fs.StringVar(&g.CACert, "cacert", "", "file with the CA certificates that verify the server's certificate")
	fs.BoolVar(&g.InsecureTransport, "insecure-transport", true, "allow connections without TLS")
	fs.BoolVar(&g.insecureSkipVerify, "insecure-skip-tls-verify", false, "do not verify the server's certificate (for tests only)")

	fs.StringVarP(&g.DiscoverySrv, "discovery-srv", "d", "", "DNS domain whose SRV records list the endpoints")
	fs.StringVar(&g.discoverySrvName, "discovery-srv-name", "", "suffix of the service name in those SRV records")
	fs.BoolVar(&g.InsecureDiscovery, "insecure-discovery", true, "accept SRV records of endpoints without TLS")

	fs.StringVar(&g.User, "user", "", "user to log in as: NAME or NAME:PASSWORD")
	fs.StringVar(&g.password, "password", "", "password of --user (default: a prompt, or the first line of standard input)")
	fs.StringVar(&g.token, "auth-jwt-token", "", "token to use instead of a user and password")

	fs.StringVarP(&g.WriteOut, "write-out", "w", "simple", "output format: simple, fields, json, protobuf or table")
	fs.BoolVar(&g.Hex, "hex", false, "print keys, values and IDs in hexadecimal")
	fs.BoolVar(&g.Debug, "debug", false, "write a debug log to standard error")
}

// FromEnvironment sets the flags that are not on the command line.
func FromEnvironment(fs *pflag.FlagSet) error {
	var failed error
	fs.VisitAll(func(f *pflag.Flag) {
		value, name := variableFor(fs, f.Name)
		if value == "" || failed != nil {
			return
		}
		if err := fs.Set(f.Name, value); err != nil {
			failed = exit.BadArgsf("invalid value %q for %s: %w", value, name, err)
		}
	})
	return failed
}

// variableFor returns the value and the name of the variable that sets a flag. The value is empty if the flag is on the
// command line. Commands that do not connect read single variables with it, so that the others cannot make them fail.
func variableFor(fs *pflag.FlagSet, flag string) (value, name string) {
	if fs.Changed(flag) {
		return "", ""
	}
	return cluster.Variable(strings.ToUpper(strings.ReplaceAll(flag, "-", "_")))
}

// EndpointsOf returns the value of --endpoints or its variable, for a command that does not connect.
func EndpointsOf(cmd *cobra.Command) []string {
	flags := cmd.Root().PersistentFlags()
	if value, _ := variableFor(flags, "endpoints"); value != "" {
		return strings.Split(value, ",")
	}
	endpoints, _ := flags.GetStringSlice("endpoints") // the flag has this type
	return endpoints
}

// RequestBytesMax returns the limit of --max-request-bytes or its variable, for a command that reads its input before it connects.
func (a *App) RequestBytesMax(cmd *cobra.Command) int {
	value, _ := variableFor(cmd.Root().PersistentFlags(), "max-request-bytes")
	variable, _ := strconv.ParseInt(value, 0, 0) // Config reports an invalid one
	return cmp.Or(max(0, int(variable)), max(0, a.MaxRequestBytes), 2<<20)
}

// Config returns the configuration of a client according to the flags, with the login of Hooks.LocalLogin if it applies.
func (a *App) Config(cmd *cobra.Command) (clientv3.Config, error) {
	if err := a.resolve(cmd); err != nil {
		return clientv3.Config{}, err
	}
	return a.withLocalLogin(cmd)
}

// ConfigWithoutQuorum is Config for commands that report which members are down. A cluster without a quorum cannot
// check a password, so the client then logs in with a certificate, if Hooks.CertificateLogin has one.
func (a *App) ConfigWithoutQuorum(cmd *cobra.Command) (clientv3.Config, error) {
	if err := a.resolve(cmd); err != nil {
		return clientv3.Config{}, err
	}
	var login *CertificateLogin
	if a.User != "" && a.Hooks.CertificateLogin != nil {
		login = a.Hooks.CertificateLogin(cmd.Context(), &a.Globals)
	}
	if login == nil {
		return a.withLocalLogin(cmd)
	}

	cmd.PrintErrln("The member reaches no quorum, so it cannot check passwords. Using a certificate instead.")
	a.User, a.password = "", ""
	if login.TLS == nil {
		return a.ClientConfig(cmd)
	}
	endpoints := []string{login.Endpoint}
	for _, endpoint := range a.Endpoints {
		if a.CACert != "" && !strings.Contains(endpoint, "://") {
			endpoint = "https://" + endpoint // --cacert implies TLS
		}
		if strings.HasPrefix(endpoint, "https://") && !slices.Contains(endpoints, endpoint) {
			endpoints = append(endpoints, endpoint)
		}
	}
	a.Endpoints, a.Cert, a.Key, a.CACert = endpoints, "", "", ""
	cfg, err := a.ClientConfig(cmd)
	cfg.TLS = login.TLS
	return cfg, err
}

// resolve completes the globals from the environment and from DNS, and checks them.
func (a *App) resolve(cmd *cobra.Command) error {
	flags := cmd.Root().PersistentFlags()
	user, password, token := flags.Changed("user"), flags.Changed("password"), flags.Changed("auth-jwt-token")
	if err := FromEnvironment(flags); err != nil {
		return err
	}
	// A user on the command line replaces the token and password of another one in
	// the environment.
	if user && !token {
		a.token = ""
	}
	if user && !password && strings.Contains(a.User, ":") {
		a.password = ""
	}
	for _, file := range []struct{ flag, value string }{{"cert", a.Cert}, {"key", a.Key}, {"cacert", a.CACert}} {
		if cmd.Flags().Changed(file.flag) && file.value == "" {
			return exit.BadArgsf("empty string is passed to --%s option", file.flag)
		}
	}
	if _, err := a.Format(); err != nil {
		return err // before any request: a put must not be executed and then fail
	}
	return a.Discover(cmd.ErrOrStderr())
}

// ClientConfig returns the configuration of a client according to the globals.
func (a *App) ClientConfig(cmd *cobra.Command) (clientv3.Config, error) {
	auth, err := a.auth(cmd)
	if err != nil {
		return clientv3.Config{}, err
	}

	spec := &clientv3.ConfigSpec{
		Endpoints:          a.Endpoints,
		DialTimeout:        a.DialTimeout,
		KeepAliveTime:      a.keepaliveTime,
		KeepAliveTimeout:   a.keepaliveTimeout,
		MaxCallSendMsgSize: a.MaxRequestBytes,
		MaxCallRecvMsgSize: a.maxRecvBytes,
		Auth:               auth,
		Secure: &clientv3.SecureConfig{
			InsecureTransport:  a.InsecureTransport,
			InsecureSkipVerify: a.insecureSkipVerify,
		},
	}
	if !a.InsecureDiscovery {
		spec.Secure.ServerName = a.DiscoverySrv
	}
	logger := a.logger(Diagnostics(cmd))
	cfg, err := clientv3.NewClientConfig(spec, logger)
	if err != nil {
		return clientv3.Config{}, &exit.Failure{Code: exit.BadArgs, Err: err}
	}
	warn := func(problem error) { fmt.Fprintln(Diagnostics(cmd), "Warning:", problem) }
	files := tlsfiles.Files{Cert: a.Cert, Key: a.Key, CA: a.CACert, Warn: warn}
	if err := files.Apply(cfg); err != nil {
		return clientv3.Config{}, &exit.Failure{Code: exit.BadArgs, Err: err, Hint: "Check the files given as --cacert, --cert and --key."}
	}
	cfg.Logger = logger
	if endpoints := a.Endpoints; a.Hooks.LocalCAs != nil {
		a.localCAs = sync.OnceValue(func() []string { return a.Hooks.LocalCAs(endpoints) })
	}
	a.trust(cfg)
	a.resolveMark(cmd, cfg)
	return *cfg, nil
}

// Only returns the configuration for one endpoint, which may be that of another member, but not of another cluster.
func (a *App) Only(cfg clientv3.Config, endpoint string) clientv3.Config {
	cfg.Endpoints = []string{endpoint}
	a.trust(&cfg)
	return cfg
}

// trust adds the trusted CA certificates if all endpoints require TLS and no flag
// says how to verify them.
func (a *App) trust(cfg *clientv3.Config) {
	if cfg.TLS != nil ||
		slices.ContainsFunc(cfg.Endpoints, func(e string) bool { return !strings.HasPrefix(e, "https://") }) {
		return
	}
	files := a.Trusted
	if a.localCAs != nil {
		files = slices.Concat(files, a.localCAs())
	}
	if len(files) > 0 {
		tlsfiles.TrustAlso(cfg, files)
	}
}

// logger returns a logger for the client library, silent without --debug: what
// matters is also returned as an error, which the command explains.
func (a *App) logger(stderr io.Writer) *zap.Logger {
	if !a.Debug {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
		return zap.NewNop()
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2WithVerbosity(stderr, stderr, stderr, 4))
	logger, err := zap.NewDevelopment()
	if err != nil {
		return zap.NewNop()
	}
	return logger
}

// Discover replaces the endpoints by those in the SRV records of --discovery-srv.
func (a *App) Discover(stderr io.Writer) error {
	for i, endpoint := range a.Endpoints {
		a.Endpoints[i] = strings.TrimSpace(endpoint)
	}
	if a.DiscoverySrv == "" {
		return nil
	}
	found, err := srv.GetClient("etcd-client", a.DiscoverySrv, a.discoverySrvName)
	if err != nil {
		return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("discovery: %w", err), Hint: "Check the domain, or use --endpoints instead of --discovery-srv."}
	}
	endpoints := found.Endpoints
	if !a.InsecureDiscovery {
		endpoints = nil
		for _, endpoint := range found.Endpoints {
			if strings.HasPrefix(endpoint, "http://") {
				fmt.Fprintf(stderr, "ignoring discovered insecure endpoint %q\n", endpoint)
				continue
			}
			endpoints = append(endpoints, endpoint)
		}
	}
	if len(endpoints) > 0 {
		a.Endpoints = endpoints
	}
	return nil
}

func (a *App) auth(cmd *cobra.Command) (*clientv3.AuthConfig, error) {
	switch {
	case a.token != "":
		return &clientv3.AuthConfig{Token: a.token}, nil
	case a.User == "":
		return nil, nil
	case a.password != "":
		return &clientv3.AuthConfig{Username: a.User, Password: a.password}, nil
	}
	if name, password, ok := strings.Cut(a.User, ":"); ok {
		return &clientv3.AuthConfig{Username: name, Password: password}, nil
	}
	password, err := tty.ReadMarkedPassword(cmd, "Password: ")
	if err != nil {
		return nil, err
	}
	password, a.markedPassword = strings.CutPrefix(password, textfile.ByteOrderMark)
	if password == "" {
		return nil, &exit.Failure{
			Code: exit.BadArgs,
			Err:  fmt.Errorf("no password for user %q", a.User),
			Hint: "Type it at the prompt, pass it on standard input, or set the environment variable KVORUM_PASSWORD.",
		}
	}
	a.pipedPassword = tty.TerminalInput(cmd) == nil
	a.password = password // for further clients of the same command
	return &clientv3.AuthConfig{Username: a.User, Password: a.password}, nil
}
