package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/cluster"
)

// An Option changes how Connect and Open connect, or how their session explains errors.
type Option func(*options)

type options struct {
	config      *clientv3.Config // nil: use the global flags
	startupWait time.Duration
	notices     io.Writer
	warnings    io.Writer
	onlyShows   bool
	noDeadline  bool
	paged       bool
	lazy        bool
	outlasts    func(error) bool // may be nil

	needs        []rights.Need
	exitByStatus bool
}

// To makes Connect use a configuration in place of that of the global flags.
func To(cfg clientv3.Config) Option { return func(o *options) { o.config = &cfg } }

// StartupWait sets how long to wait for a server that refuses connections. The default is --command-timeout.
func StartupWait(d time.Duration) Option { return func(o *options) { o.startupWait = d } }

// Notices sets where to report that the command is waiting for a server. Connect defaults to the terminal, if any.
func Notices(w io.Writer) Option { return func(o *options) { o.notices = w } }

// NoDeadline lets the function of Connect run for longer than --command-timeout.
func NoDeadline(o *options) { o.noDeadline = true }

// Paged is for a command whose number of requests grows with the data. --command-timeout then applies to each call of
// Session.Store, as it does to each Session.Request.
func Paged(o *options) { o.noDeadline, o.paged = true, true }

// Lazy connects and logs in only with the first request, for commands that must start during an outage or use only
// HTTP. The command explains outages itself.
func Lazy(o *options) { o.lazy = true }

// Outlasting starts a command although connecting or logging in has failed with a matching error. It prints the error as a
// warning, and logs in with a later request.
func Outlasting(matches func(error) bool) Option { return func(o *options) { o.outlasts = matches } }

// Needs declares the permissions that a command needs. If a request is denied, its error says how to grant those that the
// user lacks. A command without this option needs the role root.
func Needs(needs ...rights.Need) Option {
	return func(o *options) { o.needs = append(o.needs, needs...) }
}

// ExitByStatus derives the exit code from the status with which the HTTP API rejects a request, such as 128 from 400.
// Other commands exit with 1. Scripts depend on both.
func ExitByStatus(o *options) { o.exitByStatus = true }

// Connect connects as the global flags say, and runs do with --command-timeout as its deadline. Errors get an exit code
// and a hint.
func (a *App) Connect(cmd *cobra.Command, do func(context.Context, *Session) error, opts ...Option) error {
	o := a.options(TerminalOf(cmd), opts)
	o.warnings = cmd.ErrOrStderr()
	var s *Session
	var err error
	if o.config == nil {
		s, err = a.openByFlags(cmd, o)
	} else {
		s, err = a.openExplained(cmd.Context(), *o.config, o)
	}
	if err != nil {
		return err
	}
	defer s.Close()

	if o.paged {
		s.Store = s.Store.WithCallTimeout(a.CommandTimeout)
	}
	ctx := cmd.Context()
	if !o.noDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.CommandTimeout)
		defer cancel()
	}
	if err := do(ctx, s); err != nil {
		return s.Explain(cmd.Context(), err)
	}
	return nil
}

// Open returns the session that Connect would pass, for commands that keep several or tolerate their errors. The caller
// closes it.
func (a *App) Open(ctx context.Context, cfg clientv3.Config, opts ...Option) (*Session, error) {
	return a.open(ctx, cfg, a.options(io.Discard, opts))
}

func (a *App) options(notices io.Writer, opts []Option) options {
	o := options{startupWait: a.CommandTimeout, notices: notices, warnings: io.Discard}
	for _, set := range opts {
		set(&o)
	}
	return o
}

func (a *App) openExplained(ctx context.Context, cfg clientv3.Config, o options) (*Session, error) {
	s, err := a.open(ctx, cfg, o)
	if err != nil {
		return nil, a.ExplainOpen(ctx, cfg, err)
	}
	return s, nil
}

func (a *App) open(ctx context.Context, cfg clientv3.Config, o options) (_ *Session, err error) {
	s := &Session{Config: cfg, app: a, options: o}
	if cfg.Password == "" && !o.lazy {
		cfg.Username = "" // as with etcdctl
	}
	if cfg.DialKeepAliveTime == 0 {
		cfg.DialKeepAliveTime = -1 // --keepalive-time=0 disables pings
	}
	if cfg.Context == nil {
		cfg.Context = context.WithoutCancel(ctx) // selects the network; an interrupted command still cleans up
	}
	cfg.DialOptions = append(slices.Clip(cfg.DialOptions), cluster.WithTimeout(a.CommandTimeout), cluster.AsCommand())
	if s.Public, err = client.New(cfg); err != nil {
		return nil, err
	}
	s.Conn = cluster.Of(s.Public.Etcd())
	if o.lazy {
		return s, nil
	}
	switch err := s.connect(ctx); {
	case err == nil:
	case o.outlasts != nil && o.outlasts(err) && ctx.Err() == nil:
		f := a.Explain(ctx, s.Config, err)
		fmt.Fprintf(o.warnings, "Warning: %v; retrying.\n", f.Err)
		if f.Hint != "" {
			fmt.Fprintln(o.warnings, strings.ReplaceAll(f.Hint, Program, a.Called))
		}
	default:
		s.Close()
		return nil, err
	}
	return s, nil
}
