package discovery

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/feature/services/registrar"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// registerFlags are the arguments and flags of register.
type registerFlags struct {
	registration services.Registration
	meta, also   []string
	noteFile     string
	command      []string

	monitor                Monitor
	checks, checkCommands  []string
	checkHeaders           []string
	checkOptions           CheckOptions
	noCheck                bool
	drainWait, stopTimeout time.Duration
}

// RegisterCommand returns the command register.
func RegisterCommand(a *cli.App) *cobra.Command {
	var f registerFlags
	cmd := &cobra.Command{
		Use:   "register <service> [[host]:port] [-- command...]",
		Short: "Register a service instance, check its health, and optionally run it",
		Long: `Register an instance of a service, check it, and send heartbeats until interrupted. The instance gets
traffic while all checks pass. Without a check, its address must accept TCP connections. Without a
host, the address is the one from which this machine reaches the members.

With a command, run it, and exit with its exit code. On SIGTERM, take the instance out of traffic,
wait for --drain-wait, and only then forward the signal; a second signal ends the wait. Other signals
are forwarded immediately. An outage of the cluster never stops the command. A rejected first
registration does, and then determines the exit code, unless the command has already ended.

If another running process uses the same ID, both log that. The first keeps the instance, and the
second waits until the first stops.

An instance without an address reports that a machine or a job is alive, and its progress.`,
		Example: `
{{program}} register web :8000 --check http://127.0.0.1:8000/ -- python3 -m http.server
{{program}} register db 10.0.0.5:5432 --check-command pg_isready --tag eu
{{program}} register db :5432 --leader                  # only one instance gets traffic
{{program}} register web :8000 --also 'traefik/http/services/web/loadbalancer/servers/{id}/url=http://{addr}'
{{program}} register imports --note-file progress.txt -- ./import.sh`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.parse(cmd, args); err != nil {
				return err
			}
			return a.Connect(cmd, func(_ context.Context, s *cli.Session) error {
				return f.run(cmd, s)
			}, cli.Lazy, cli.NoDeadline)
		},
	}
	r, flags := &f.registration, cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&r.ID, "id", "", "ID of the instance, unique in the service (default: HOSTNAME-PORT)")
	flags.IntVar(&r.Weight, "weight", services.DefaultWeight, "share of the traffic, from 1 to 65535")
	flags.StringArrayVar(&r.Tags, "tag", nil, "tag of the instance; can be repeated")
	flags.StringArrayVar(&f.meta, "meta", nil, "metadata, as KEY=VALUE; can be repeated")
	flags.StringVar(&r.Note, "note", "", "text for operators")
	flags.StringVar(&f.noteFile, "note-file", "", "file whose last line is the note; read at each heartbeat")
	r.TTL = services.DefaultTTL
	flags.Var((*seconds)(&r.TTL), "ttl", "time without a heartbeat after which the instance is silent")
	flags.BoolVar(&r.Leader, "leader", false, "get traffic only while elected among the healthy instances")
	flags.StringArrayVar(&f.also, "also", nil,
		"KEY=VALUE that exists while the instance gets traffic, "+
			"with {id}, {addr}, {host} and {port} replaced; can be repeated")
	flags.StringArrayVar(&f.checks, "check", nil,
		"URL to check: http://, https://, tcp://, grpc://HOST:PORT/SERVICE or grpcs://; can be repeated")
	flags.StringArrayVar(&f.checkCommands, "check-command", nil, "shell command that must exit with 0; can be repeated")
	flags.BoolVar(&f.noCheck, "no-check", false, "do not check the address, for example that of a UDP service")
	flags.BoolVar(&f.checkOptions.Insecure, "check-insecure", false,
		"do not verify the certificate of the checked service")
	flags.StringArrayVar(&f.checkHeaders, "check-header", nil,
		"header of HTTP and gRPC checks, such as 'Host: shop.example'; can be repeated")
	flags.BoolVar(&f.checkOptions.Redirects, "check-redirects", true,
		"follow redirects on the same host; with false, any redirect passes")
	flags.DurationVar(&f.monitor.Interval, "check-interval", registrar.CheckInterval, "time between checks")
	flags.DurationVar(&f.monitor.Timeout, "check-timeout", registrar.CheckTimeout, "timeout of a check")
	flags.IntVar(&f.monitor.FailAfter, "fail-after", registrar.FailAfter, "consecutive failures that take the instance out of traffic")
	flags.IntVar(&f.monitor.PassAfter, "pass-after", registrar.PassAfter, "consecutive successes that give it traffic")
	flags.DurationVar(&f.drainWait, "drain-wait", services.DNSTTL+2*time.Second,
		"time between removing the instance from traffic and stopping the command")
	flags.DurationVar(&f.stopTimeout, "stop-timeout", 30*time.Second, "time after which a stopping command is killed")
	return cmd
}

// seconds is a flag for a duration that also accepts a number of seconds.
type seconds time.Duration

func (s *seconds) String() string { return time.Duration(*s).String() }
func (s *seconds) Type() string   { return "duration" }

func (s *seconds) Set(text string) error {
	d, err := timeparse.ParseDuration(text)
	*s = seconds(d)
	return err
}

// parse checks everything that can be checked before the command starts.
func (f *registerFlags) parse(cmd *cobra.Command, args []string) (err error) {
	if dash := cmd.ArgsLenAtDash(); dash >= 0 {
		if args, f.command = args[:dash], args[dash:]; len(f.command) == 0 {
			return exit.BadArgsf("a command must follow --")
		}
	}
	if len(args) < 1 || len(args) > 2 {
		return exit.BadArgsf("register needs a service name and at most one address; put -- before a command")
	}
	r := &f.registration
	r.Service = args[0]
	if len(args) == 2 {
		if r.Addr = args[1]; r.Addr == "" {
			return exit.BadArgsf("the address is empty; omit it for an instance without one")
		}
	}
	if r.Meta, err = services.ParsePairs("--meta", f.meta); err != nil {
		return err
	}
	if r.Also, err = services.ParsePairs("--also", f.also); err != nil {
		return err
	}
	if err := registrar.Prepare(r); err != nil {
		return err
	}
	m := &f.monitor
	switch {
	case m.Interval <= 0 || m.Timeout <= 0 || m.FailAfter < 1 || m.PassAfter < 1:
		return exit.BadArgsf("--check-interval, --check-timeout, --fail-after and --pass-after must be positive")
	case f.drainWait < 0 || f.stopTimeout < 0:
		return exit.BadArgsf("--drain-wait and --stop-timeout must not be negative")
	case f.noCheck && len(f.checks)+len(f.checkCommands) > 0:
		return exit.BadArgsf("--no-check cannot be combined with a check")
	case slices.ContainsFunc(f.checkCommands, func(c string) bool { return strings.TrimSpace(c) == "" }):
		return exit.BadArgsf("--check-command is empty")
	}
	return f.parseChecks(cmd)
}

// parseChecks adds the checks of URLs to the monitor.
func (f *registerFlags) parseChecks(cmd *cobra.Command) (err error) {
	o := f.checkOptions
	o.Warn = func(text string) { cli.Logf(cmd, "%s", text) }
	if o.Header, err = ParseHeaders(f.checkHeaders); err != nil {
		return exit.BadArgsf("--check-header: %w", err)
	}
	sendsHeaders := func(text string) bool { return !strings.HasPrefix(text, "tcp:") }
	if len(o.Header) > 0 && !slices.ContainsFunc(f.checks, sendsHeaders) {
		return exit.BadArgsf("--check-header needs a --check with an HTTP or gRPC URL")
	}
	for _, text := range f.checks {
		c, err := ParseCheck(text, o)
		if err != nil {
			return exit.BadArgsf("--check %q: %w", text, err)
		}
		f.monitor.Checks = append(f.monitor.Checks, c)
	}
	return nil
}

// run starts the command and the agent, and stops both in order.
func (f *registerFlags) run(cmd *cobra.Command, s *cli.Session) (result error) {
	cli.BufferError()
	signals, unsubscribe := child.Signals()
	defer unsubscribe()
	var p *child.Process
	var exited <-chan struct{}
	if len(f.command)+len(f.checkCommands) > 0 {
		guard, err := child.NewGuard()
		if err != nil {
			return err
		}
		defer guard.Close()
		for _, command := range f.checkCommands {
			f.monitor.Checks = append(f.monitor.Checks, CommandCheck(guard, command))
		}
		if len(f.command) > 0 {
			p, err = guard.Start(child.Command{
				Args: f.command, Stdin: cmd.InOrStdin(), Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(),
			})
			if err != nil {
				return err
			}
			defer p.Close()
			defer func() { // also ends what the command has left behind
				if err := p.Stop(f.stopTimeout); err != nil {
					cli.Logf(cmd, "%v", err)
					result = cmp.Or[error](result, &exit.Failure{Code: exit.Error})
				}
			}()
			exited = p.Done()
		}
	}
	a := startAgent(cmd, s, f)
	defer a.Stop()

	interrupted := cmd.Context().Done()
	var stopSignal os.Signal           // nil until the instance is stopping
	var drained, late <-chan time.Time // the ends of --drain-wait and --stop-timeout
	for {
		var received os.Signal
		select {
		case err := <-a.Rejected():
			return a.rejection(err)
		case <-exited:
			return a.finish(p.Wait(), stopSignal != nil)
		case <-drained:
			drained, late = nil, time.After(f.stopTimeout)
			p.Signal(stopSignal)
		case <-late:
			a.Logf("the command has not exited within %v; killing it", f.stopTimeout)
			if err := p.Stop(0); err != nil {
				a.Logf("%v; waiting for the command to exit", err)
			}
		case received = <-signals:
		case <-interrupted:
			// The program's own handler has ended the context, so the signal is about to arrive here too.
			select {
			case received = <-signals:
			case <-time.After(100 * time.Millisecond):
				received = syscall.SIGTERM
			}
		}
		stops := child.Terminates(received) || received == syscall.SIGHUP || received == syscall.SIGQUIT
		switch {
		case received == nil:
		case p == nil && stops:
			return a.finish(nil, true)
		case p == nil:
		case child.Terminates(received) && stopSignal == nil:
			stopSignal, interrupted = received, nil
			drained = a.Withdraw(f.drainWait)
		case child.Terminates(received) && drained != nil:
			drained = time.After(0)
		default:
			p.Signal(received)
		}
	}
}
