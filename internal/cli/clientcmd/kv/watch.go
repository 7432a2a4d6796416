package kv

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/cluster"
)

// watchFlags are the flags of watch, on the command line and in the input of
// watch -i.
type watchFlags struct {
	prefix, prevKV, progress bool
	rev                      int64
}

func (f *watchFlags) register(fs *pflag.FlagSet) {
	fs.BoolVar(&f.prefix, "prefix", false, "watch all keys that begin with <key>")
	fs.Int64Var(&f.rev, "rev", 0, "start with the events of this revision (0: now)")
	fs.BoolVar(&f.prevKV, "prev-kv", false, "print the previous key-value pair too")
	fs.BoolVar(&f.progress, "progress-notify", false, "request periodic progress notifications when there are no events")
}

// A watchRequest defines what to watch, and the command to run for each event.
type watchRequest struct {
	key     string
	opts    []clientv3.OpOption
	command []string
}

func (r watchRequest) needs() []rights.Need { return rights.ForOps(clientv3.OpGet(r.key, r.opts...)) }

var errRangeAndPrefix = errors.New("`range_end` and `--prefix` are mutually exclusive")

// request parses the key and range_end in args or in the environment, and the
// command that begins at args[dash] (-1: none).
func (f *watchFlags) request(args []string, dash int) (watchRequest, error) {
	var o watchRequest
	if dash >= 0 {
		args, o.command = args[:dash], args[dash:]
		if len(o.command) == 0 {
			return o, exit.BadArgsf("bad number of arguments (found separator --, but no commands)")
		}
	}
	key, keyName := cluster.Variable("WATCH_KEY")
	end, endName := cluster.Variable("WATCH_RANGE_END")
	switch {
	case key == "" && end != "":
		return o, exit.BadArgsf("%s is empty but got %s=%q", keyName, endName, end)
	case key != "" && len(args) > 0:
		return o, exit.BadArgsf("bad number of arguments (found conflicting environment key)")
	case key != "" && end != "":
		args = []string{key, end}
	case key != "":
		args = []string{key}
	}
	switch {
	case len(args) == 0:
		return o, exit.BadArgsf("bad number of arguments")
	case len(args) > 2:
		return o, exit.BadArgsf("watch takes a key and an optional range_end, got %d arguments; write -- before a command", len(args))
	case len(args) == 2 && f.prefix:
		return o, exit.BadArgsf("%w", errRangeAndPrefix)
	}
	key, opts, err := span(args, f.prefix, false)
	if err != nil {
		return o, err
	}
	o.key, o.opts = key, append(opts, clientv3.WithRev(f.rev))
	if f.prevKV {
		o.opts = append(o.opts, clientv3.WithPrevKV())
	}
	if f.progress {
		o.opts = append(o.opts, clientv3.WithProgressNotify())
	}
	return o, nil
}

// WatchCommand returns the command watch.
func WatchCommand(a *cli.App) *cobra.Command {
	var flags watchFlags
	var interactive bool
	cmd := &cobra.Command{
		Use:   "watch <key> [range_end] [-- command...]",
		Short: "Print changes of keys as they happen",
		Long: `Print each change of a key, or of the keys in the range [key, range_end), until
interrupted. After a lost connection the watch resumes without missing events.

A command after -- is run for each event, with the event in its environment:
ETCD_WATCH_EVENT_TYPE is "PUT" or "DELETE", ETCD_WATCH_KEY and ETCD_WATCH_VALUE
are quoted as Go strings, and ETCD_WATCH_REVISION is the revision of the store.
If the command fails, the watch ends.

The key and range_end can also be set by ETCDCTL_WATCH_KEY and
ETCDCTL_WATCH_RANGE_END. With -i, each line of standard input is "watch" with
its arguments, or "progress" to request a progress notification.`,
		Example: `
{{program}} watch config/ --prefix
{{program}} watch config/ --prefix --prev-kv --rev=1   # with the whole history, unless it was compacted
{{program}} watch greeting -w json
{{program}} watch greeting -- sh -c 'echo "$ETCD_WATCH_KEY is now $ETCD_WATCH_VALUE"'
{{program}} watch -i`,
		SuggestFor:        []string{"exec-watch"},
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			// The command waits for a server as it does after a lost connection. Without the notice, a wrong address
			// would never show.
			startupWait, notices := cli.StartupWait(math.MaxInt64), cli.Notices(cli.Diagnostics(cmd))
			if interactive {
				return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
					return inOneCluster(ctx, a, s.Client, func(ctx context.Context) error {
						return watchLines(clientv3.WithRequireLeader(ctx), a, cmd, s)
					})
				}, cli.NoDeadline, startupWait, notices)
			}
			request, err := flags.request(args, cmd.ArgsLenAtDash())
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				w := watcher{app: a, cmd: cmd}
				defer w.guard.Close()
				var refused error
				err := inOneCluster(ctx, a, s.Client, func(ctx context.Context) (err error) {
					events := watcherOf(a, s).Watch(clientv3.WithRequireLeader(ctx), request.key, request.opts...)
					refused, err = w.follow(ctx, events, request.command)
					return err
				})
				if err != nil {
					return err
				}
				if ctx.Err() != nil {
					return exit.ByInterrupt()
				}
				f := s.Explain(ctx, cli.ReasonOf(refused))
				if refused == nil {
					// The client library drops the reason after the watch was created.
					f.Hint = "The user has probably lost the permission to read these keys."
					f.Grants = s.Grants(ctx, request.needs()...)
				}
				f.Err, f.Etcdctl = errors.New("watch is canceled by the server"), exit.Interrupted
				return f
			}, cli.Needs(request.needs()...), cli.NoDeadline, startupWait, notices)
		},
	}
	flags.register(cmd.Flags())
	cmd.Flags().BoolVarP(&interactive, "interactive", "i", false, "read watch commands from standard input")
	return cmd
}

// inOneCluster runs watch, and ends it with an error if the cluster is restored or replaced, because it would miss
// events silently. etcdctl does not check.
func inOneCluster(ctx context.Context, a *cli.App, c *clientv3.Client, watch func(context.Context) error) error {
	if a.Called == cli.Etcdctl {
		return watch(ctx)
	}
	ctx, stop := cli.UntilReplaced(ctx, c)
	defer stop()
	err := watch(ctx)
	if errors.Is(context.Cause(ctx), cli.ErrReplaced) {
		return &exit.Failure{Code: exit.Error, Err: cli.ErrReplaced, Hint: "Read the keys again, and start a new watch."}
	}
	return err
}

// A watcher prints the events of its watches.
type watcher struct {
	app   *cli.App
	cmd   *cobra.Command
	guard child.Guard
	mu    sync.Mutex // held while printing, and while a command runs
}

// watcherOf returns the watcher of a session. Like the original, etcdctl ends a watch whose member has lost its leader.
func watcherOf(a *cli.App, s *cli.Session) clientv3.Watcher {
	if a.Called == cli.Etcdctl {
		return clientv3.NewWatcher(s.Client)
	}
	return s.Public
}

// follow prints the events of a watch until it ends. refused is the reason if
// the server has cancelled it.
func (w *watcher) follow(ctx context.Context, watch clientv3.WatchChan, command []string) (refused, err error) {
	for r := range watch {
		if r.Canceled {
			refused = r.Err()
		}
		if err := w.show(ctx, r, command); err != nil {
			return refused, err
		}
	}
	return refused, nil
}

func (w *watcher) show(ctx context.Context, r clientv3.WatchResponse, command []string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.Canceled {
		fmt.Fprintf(cli.Diagnostics(w.cmd), "watch was canceled (%v)\n", r.Err())
	}
	if r.IsProgressNotify() {
		fmt.Fprintf(w.cmd.OutOrStdout(), "progress notify: %d\n", r.Header.Revision)
	}
	if err := w.app.Print(w.cmd, watchOutput(r)); err != nil || len(command) == 0 {
		return err
	}
	for _, e := range r.Events {
		err := w.guard.Run(ctx, child.Command{
			Args: command,
			Env: []string{
				fmt.Sprintf("ETCD_WATCH_REVISION=%d", r.Header.Revision),
				fmt.Sprintf("ETCD_WATCH_EVENT_TYPE=%q", e.Type),
				fmt.Sprintf("ETCD_WATCH_KEY=%q", e.Kv.Key),
				fmt.Sprintf("ETCD_WATCH_VALUE=%q", e.Kv.Value),
			},
			Stdout: w.cmd.OutOrStdout(), Stderr: w.cmd.ErrOrStderr(), KeepDaemons: true,
		})
		if err != nil && err != context.Cause(ctx) {
			fmt.Fprintf(cli.Diagnostics(w.cmd), "command %q error (%v)\n", command, err)
			return &exit.Failure{Code: exit.Error} // already printed
		}
	}
	return nil
}

// watchLines executes the lines of standard input until it ends.
func watchLines(ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session) (err error) {
	w, source := &watcher{app: a, cmd: cmd}, watcherOf(a, s)
	defer w.guard.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel(nil)
	invalid := func(line, why string) { fmt.Fprintf(cli.Diagnostics(cmd), "Invalid command %s (%s)\n", line, why) }

	lines := readLines(ctx, cmd.InOrStdin())
	for {
		var l textLine
		select {
		case l = <-lines:
		case <-ctx.Done():
			if cause := context.Cause(ctx); exit.IsFailure(cause) {
				return cause // a command failed
			}
			return exit.ByInterrupt()
		}
		if l.err != nil {
			return exit.InvalidInputf("error reading watch request line: %w", l.err)
		}
		line := strings.TrimSuffix(l.text, "\n")
		words, err := splitWords(line)
		switch {
		case err != nil:
			invalid(line, err.Error())
			continue
		case len(words) == 0:
			fmt.Fprintf(cli.Diagnostics(cmd), "Invalid command: %s (watch and progress supported)\n", line)
			continue
		case words[0] == "progress":
			if err := source.RequestProgress(ctx); err != nil {
				return err
			}
			continue
		case words[0] != "watch":
			invalid(line, "only support watch")
			continue
		}
		var flags watchFlags
		fs := pflag.NewFlagSet("watch", pflag.ContinueOnError)
		fs.SetOutput(io.Discard)
		flags.register(fs)
		if err := fs.Parse(words[1:]); err != nil {
			return exit.BadArgsf("%w", err)
		}
		if key, _ := cluster.Variable("WATCH_KEY"); key == "" && fs.NArg() == 0 {
			invalid(line, "command type or key is not provided")
			continue
		}
		request, err := flags.request(fs.Args(), fs.ArgsLenAtDash())
		switch {
		case errors.Is(err, errRangeAndPrefix):
			invalid(line, err.Error())
			continue
		case err != nil:
			return err
		}
		watch := source.Watch(ctx, request.key, request.opts...) // before the next line is read
		following.Go(func() {
			refused, err := w.follow(ctx, watch, request.command)
			if err != nil {
				cancel(err)
			} else if cli.IsDenial(cli.ReasonOf(refused)) {
				cmd.PrintErrln(strings.Join(s.Grants(ctx, request.needs()...), "\n"))
			}
		})
	}
}

type textLine struct {
	text string
	err  error
}

// readLines returns the lines of r. Its goroutine may block until the process
// ends, since a read from a terminal cannot be cancelled.
func readLines(ctx context.Context, r io.Reader) <-chan textLine {
	lines := make(chan textLine)
	go func() {
		for in := bufio.NewReaderSize(r, tty.LineBytesMax); ; {
			text, err := in.ReadSlice('\n')
			if err == bufio.ErrBufferFull {
				err = fmt.Errorf("it is longer than %d bytes", tty.LineBytesMax)
			}
			select {
			case lines <- textLine{string(text), err}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	return lines
}
