// Package v2 implements the command line of etcdctl for the v2 API (ETCDCTL_API=2).
package v2

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	version3 "go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/dirs"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/failover"
)

// The commands in the files v2*.go are those of etcdctl 3.4 for the v2 API, with its flags,
// output and exit codes.

// Exit codes of etcdctl for the v2 API.
const (
	v2Unavailable exit.Code = 2
	v2NoCommand   exit.Code = 3
	v2Refused     exit.Code = 4
	v2Unhealthy   exit.Code = 5
)

// v2 holds what the commands share.
type v2 struct {
	cli.App
	output       string
	peers, other string // older names of --endpoints
	totalTimeout time.Duration
}

// Wanted reports whether the environment asks for the client of the v2 API.
func Wanted() bool { return os.Getenv("ETCDCTL_API") == "2" }

// New returns the root command that etcdctl runs with ETCDCTL_API=2.
func New(trusted ...string) *cobra.Command {
	c := &v2{App: cli.App{Called: cli.Etcdctl, Trusted: trusted}}
	var version bool
	root := &cobra.Command{
		Use:               cli.Etcdctl,
		Short:             "Client for the v2 API of etcd",
		Long:              "Client for the v2 API of etcd, because ETCDCTL_API is 2. Without this variable, the program has the commands of the v3 API.",
		SilenceErrors:     true,
		SilenceUsage:      true,
		Args:              cobra.ArbitraryArgs,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case version:
				fmt.Fprintf(cmd.OutOrStdout(), "etcdctl version: %s\nAPI version: 2\n", version3.Version)
				return nil
			case len(args) == 0:
				return cmd.Help()
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "No help topic for '%s'\n", args[0])
			return &exit.Failure{Code: exit.Usage, Etcdctl: v2NoCommand, Hint: "ETCDCTL_API is 2, so this is the client of the v2 API. Unset it for the commands of the v3 API."}
		},
	}
	root.Flags().BoolVarP(&version, "version", "v", false, "print the version")
	c.register(root.PersistentFlags())
	root.AddCommand(c.keyCommands()...)
	root.AddCommand(c.watchCommand(), c.execWatchCommand(), c.healthCommand(), c.memberCommand(), c.userCommand(), c.roleCommand(), c.authCommand())
	return root
}

func (c *v2) register(fs *pflag.FlagSet) {
	fs.StringSliceVar(&c.Endpoints, "endpoints", []string{"http://127.0.0.1:2379", "http://127.0.0.1:4001"}, "addresses of the members, separated by commas")
	fs.StringVarP(&c.peers, "peers", "C", "", "the same as --endpoints")
	fs.StringVar(&c.other, "endpoint", "", "the same as --endpoints")
	fs.StringVarP(&c.output, "output", "o", "simple", "output format: simple, extended or json")
	fs.StringVar(&c.Cert, "cert-file", "", "file with the client certificate")
	fs.StringVar(&c.Key, "key-file", "", "file with the private key of --cert-file")
	fs.StringVar(&c.CACert, "ca-file", "", "file with the CA certificates that verify the server's certificate")
	fs.StringVarP(&c.User, "username", "u", "", "user, as NAME or NAME:PASSWORD")
	fs.DurationVar(&c.DialTimeout, "timeout", 2*time.Second, "timeout for connecting")
	fs.DurationVar(&c.totalTimeout, "total-timeout", 5*time.Second, "timeout for the command, except watch")
	fs.StringVarP(&c.DiscoverySrv, "discovery-srv", "D", "", "DNS domain whose SRV records list the endpoints")
	fs.BoolVar(&c.InsecureDiscovery, "insecure-discovery", true, "accept SRV records of endpoints without TLS")
	fs.BoolVar(&c.Debug, "debug", false, "write a debug log to standard error")
	fs.Bool("no-sync", false, "accepted for compatibility: the endpoints are always used as they are given")
}

// config returns the configuration of a client.
func (c *v2) config(cmd *cobra.Command) (clientv3.Config, error) {
	flags := cmd.Root().PersistentFlags()
	if err := c.useOlderNames(flags); err != nil {
		return clientv3.Config{}, err
	}
	if err := cli.FromEnvironment(flags); err != nil {
		return clientv3.Config{}, err
	}
	if err := c.useOlderNames(flags); err != nil {
		return clientv3.Config{}, err
	}
	c.InsecureTransport, c.WriteOut = true, printer.FormatSimple
	if err := c.Discover(cmd.ErrOrStderr()); err != nil {
		return clientv3.Config{}, err
	}
	return c.ClientConfig(cmd)
}

// useOlderNames sets --endpoints, unless it is given, from the flags that mean the same.
func (c *v2) useOlderNames(flags *pflag.FlagSet) error {
	for _, name := range []string{"endpoint", "peers"} {
		if f := flags.Lookup(name); f.Changed && !flags.Changed("endpoints") {
			return flags.Set("endpoints", f.Value.String())
		}
	}
	return nil
}

// v2Error is an error of the v2 API, in the words of etcdctl.
type v2Error struct{ *dirs.Refusal }

func (e v2Error) Error() string {
	return fmt.Sprintf(" %d: %s (%s) [%d]", e.Code, e.Message, e.Cause, e.Index)
}

// send sends a request and returns the response, whose status is below 400.
func (c *v2) send(ctx context.Context, cfg clientv3.Config, q apiclient.Request) (apiclient.Response, error) {
	if q.Header == nil {
		q.Header = http.Header{}
	}
	if cfg.Username != "" {
		r := http.Request{Header: q.Header}
		r.SetBasicAuth(cfg.Username, cfg.Password)
	}
	r, err := c.exchange(ctx, cfg, q)
	if err != nil {
		return r, c.unavailable(ctx, cfg, err)
	}
	if r.Status < http.StatusBadRequest {
		return r, nil
	}
	refused := &dirs.Refusal{}
	if err := json.Unmarshal(r.Body, refused); err == nil && refused.Code != 0 {
		return r, &exit.Failure{Code: exit.Error, Etcdctl: v2Refused, Err: v2Error{refused}}
	}
	var other struct{ Message string }
	if err := json.Unmarshal(r.Body, &other); err != nil || other.Message == "" {
		other.Message = fmt.Sprintf("the server responds with status %d: it may run without --enable-v2", r.Status)
	}
	return r, &exit.Failure{Code: exit.Error, Err: errors.New(other.Message)}
}

// exchange sends a request as it is, and returns the response, whatever its status.
func (c *v2) exchange(ctx context.Context, cfg clientv3.Config, q apiclient.Request) (apiclient.Response, error) {
	s, err := c.Open(ctx, cfg, cli.Lazy)
	if err != nil {
		return apiclient.Response{}, err
	}
	defer s.Close()
	return s.API.Send(ctx, q)
}

func (c *v2) unavailable(ctx context.Context, cfg clientv3.Config, err error) error {
	if ctx.Err() == nil && !failover.IsDialError(err) {
		return &exit.Failure{Code: exit.Error, Etcdctl: v2Refused, Err: err}
	}
	var op *net.OpError
	if errors.As(err, &op) {
		err = op
	}
	f := &exit.Failure{Code: exit.BadConnection, Etcdctl: v2Unavailable, Err: fmt.Errorf(" client: etcd cluster is unavailable or misconfigured; error #0: %w", err)}
	f.Hint = fmt.Sprintf("No member responds at %s.", strings.Join(cfg.Endpoints, ", "))
	return f
}

// call sends a request within the time limit of a command, and decodes the response into each of the values.
func (c *v2) call(cmd *cobra.Command, q apiclient.Request, into ...any) error {
	_, err := c.callForHeader(cmd, q, into...)
	return err
}

// callForHeader is call, and also returns the header of the response.
func (c *v2) callForHeader(cmd *cobra.Command, q apiclient.Request, into ...any) (http.Header, error) {
	cfg, err := c.config(cmd)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.totalTimeout)
	defer cancel()
	r, err := c.send(ctx, cfg, q)
	if err != nil {
		return nil, err
	}
	for _, v := range into {
		if err := json.Unmarshal(r.Body, v); err != nil {
			return nil, fmt.Errorf("the server does not respond as etcd does: %w", err)
		}
	}
	return r.Header, nil
}

// v2Node is a node in the order of the fields of etcdctl's JSON.
type v2Node struct {
	Key           string     `json:"key"`
	Dir           bool       `json:"dir,omitempty"`
	Value         string     `json:"value"`
	Nodes         []*v2Node  `json:"nodes"`
	CreatedIndex  uint64     `json:"createdIndex"`
	ModifiedIndex uint64     `json:"modifiedIndex"`
	Expiration    *time.Time `json:"expiration,omitempty"`
	TTL           int64      `json:"ttl,omitempty"`
}

type v2Response struct {
	Action string  `json:"action"`
	Node   *v2Node `json:"node"`
	Prev   *v2Node `json:"prevNode"`

	index string // the store's index, from the X-Etcd-Index header
}

// keys sends a request for a key.
func (c *v2) keys(cmd *cobra.Command, method, key string, query, form url.Values) (r v2Response, err error) {
	q := apiclient.Request{Method: method, Path: "/v2/keys" + dirs.Absolute([]string{key}), Query: query, Header: http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, Body: []byte(form.Encode())}
	header, err := c.callForHeader(cmd, q, &r)
	r.index = header.Get("X-Etcd-Index")
	return r, err
}

// print writes a response in the format of --output. Directories have nothing to show in the
// simple one.
func (c *v2) print(w io.Writer, r v2Response) error {
	switch c.output {
	case "json":
		return json.NewEncoder(w).Encode(r)
	case "extended":
		fmt.Fprintf(w, "Key: %s\nCreated-Index: %d\nModified-Index: %d\n", r.Node.Key, r.Node.CreatedIndex, r.Node.ModifiedIndex)
		if r.Prev != nil {
			fmt.Fprintf(w, "PrevNode.Value: %s\n", r.Prev.Value)
		}
		fmt.Fprintf(w, "TTL: %d\nIndex: %s\n", r.Node.TTL, r.index)
		if r.Action != "delete" {
			fmt.Fprintf(w, "\n%s\n", r.Node.Value)
		}
	case "simple":
		switch {
		case r.Action != "delete":
			fmt.Fprintln(w, r.Node.Value)
		case r.Prev != nil:
			fmt.Fprintf(w, "PrevNode.Value: %s\n", r.Prev.Value)
		}
	default:
		return exit.BadArgsf("--output must be simple, extended or json")
	}
	return nil
}

// stdout returns the writer for a command's own output.
func stdout(cmd *cobra.Command) io.Writer { return printer.Guard(cmd.OutOrStdout()) }

// v2Value returns an argument, or a value from standard input.
func v2Value(cmd *cobra.Command, args []string, i int) (string, error) {
	if i < len(args) {
		return args[i], nil
	}
	if tty.TerminalInput(cmd) == nil {
		text, err := tty.ReadAll(cmd, cli.FormBytesMax)
		if err != nil {
			return "", tty.Unread("the value", err)
		}
		if len(text) > 0 {
			return string(text), nil
		}
	}
	return "", &exit.Failure{Code: exit.Error, Err: errors.New(" value required")}
}

// v2Key checks that a key is given.
func v2Key(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return &exit.Failure{Code: exit.Error, Err: errors.New(" key required")}
	}
	return nil
}
