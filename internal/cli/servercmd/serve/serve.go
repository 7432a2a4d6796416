// Package serve implements the commands that run members: server, witness and dev.
package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc/grpclog"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/signals"
)

// ServerCommand returns the command server.
func ServerCommand(*cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "server [flags]",
		Short: "Run a member of a cluster, by default a single-member cluster",
		Example: `
kvorum server
kvorum server --name m1 --host 10.0.0.1    # with TLS and authentication
kvorum join-token          # prints the command for the next machine`,
		SuggestFor:         []string{"start", "run", "serve"},
		Annotations:        map[string]string{TakesSettings: ""},
		DisableFlagParsing: true, // package config parses them: like etcd's, they may have a single dash
		ValidArgsFunction:  CompleteServerFlags,
		Run:                func(_ *cobra.Command, args []string) { os.Exit(Run(args, "kvorum")) },
	}
}

// TakesSettings is the annotation of a command whose flags are all settings of package config, which cobra does not know.
const TakesSettings = "takes-settings"

// Run runs a server until a signal, and returns the exit code: 0 for a clean
// shutdown, 1 for a failure, 2 for an invalid command line.
func Run(args []string, called string) int {
	return process{
		called: called, command: command(called), parse: config.Parse, prepare: tuning.PrepareProcess,
		help: func() error { return config.Usage(os.Stdout, command(called)) },
	}.serve(args)
}

// process is a server or a witness.
type process struct {
	called  string // the name of the binary
	command string // the command line that starts it
	parse   func(args, env []string, called string) (*config.Server, []config.Note, error)
	help    func() error
	prepare func(context.Context) // configures the process
	ready   func()                // called when the server is ready; may be nil
}

func (p process) serve(args []string) int {
	called := p.called
	settings, notes, err := p.parse(args, os.Environ(), called)
	switch {
	case errors.Is(err, config.ErrHelp):
		_ = p.help() // fails only if the output is closed
		return 0
	case errors.Is(err, config.ErrVersion):
		printVersion(os.Stdout)
		return 0
	}

	console := settings.Log.Format == "console" || (called != "etcd" && term.IsTerminal(int(os.Stderr.Fd())))
	out, closeLogs, logErr := outputs(settings.Log)
	if logErr != nil {
		fmt.Fprintln(os.Stderr, host.ExplainSandbox(logErr))
		return 1
	}
	defer closeLogs()
	level := new(slog.LevelVar)
	level.Set(settings.Log.MinLevel())
	log := logger(level, out, console)
	grpclog.SetLoggerV2(tuning.NewGRPCLog(log))
	for _, note := range notes {
		log.Log(context.Background(), note.Level, note.Text)
		if note.Level >= slog.LevelError {
			err = errors.Join(err, errors.New(note.Text))
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, host.ExplainSandbox(err))
		if usage := (*config.UsageError)(nil); errors.As(err, &usage) {
			fmt.Fprintf(os.Stderr, "Run '%s --help' for all settings.\n", p.command)
			return 2
		}
		return 1
	}
	about := []slog.Attr{
		slog.String("kvorum-version", buildinfo.Version()),
		slog.String("etcd-version", buildinfo.ServerVersion),
		slog.String("go-version", runtime.Version()),
	}
	if !console {
		about = append(about, settings.Dump()...)
	}
	log.LogAttrs(context.Background(), slog.LevelInfo, "starting", about...)

	ctx, stop := signals.UntilStopped()
	defer stop()
	parse := func(env []string) (*config.Server, []config.Note, error) { return p.parse(args, env, called) }
	reload := reloader{
		log: log, ready: make(chan struct{}), settings: make(chan *config.Server),
		parse: func() (*config.Server, []config.Note, error) { return parse(os.Environ()) },
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // also under nohup, since it requests a reload
	defer signal.Stop(hangups)
	go func() {
		reload.run(ctx, hangups)
		stop()
	}()
	if settings.MemoryLock {
		if err := tuning.LockMemory(); err != nil {
			log.Error("could not lock the process in memory: raise the limit of locked memory (LimitMEMLOCK=infinity in the systemd unit, or ulimit -l unlimited), or remove --memory-mlock", "error", err)
			return 1
		}
	}
	p.prepare(ctx)
	context.AfterFunc(ctx, func() { notifySystemd(daemon.SdNotifyStopping) })
	err = server.Run(ctx, server.Options{
		Settings: settings, Logger: log,
		Ready: func() {
			notifySystemd(daemon.SdNotifyReady)
			close(reload.ready)
			if p.ready != nil {
				p.ready()
			}
		},
		Reloads: reload.settings, Level: level, NextSettings: nextSettings(settings, parse),
		Progress: func() { notifySystemd(fmt.Sprint("EXTEND_TIMEOUT_USEC=", startExtension.Microseconds())) },
	})
	if err != nil {
		log.Error("server failed", "error", host.ExplainSandbox(err))
		return 1
	}
	return 0
}

// nextSettings returns server.Options.NextSettings, or nil if the configuration file can be read only once.
func nextSettings(
	first *config.Server, parse func(env []string) (*config.Server, []config.Note, error),
) func() (*config.Server, error) {
	if info, err := os.Stat(first.File()); first.File() != "" && (err != nil || !info.Mode().IsRegular()) {
		return nil
	}
	environ := local.NextEnviron()
	return func() (*config.Server, error) {
		env, err := environ()
		if err != nil {
			return nil, err
		}
		next, _, err := parse(env)
		return next, err
	}
}

// startExtension is how long systemd waits for a starting server after each sign of progress.
const startExtension = 90 * time.Second

// notifySystemd reports a state to systemd if it has started the process.
func notifySystemd(state string) { _, _ = daemon.SdNotify(false, state) }

// command returns the command line that starts a server, for help texts.
func command(called string) string {
	if called == "etcd" {
		return called
	}
	return called + " server"
}

// logger returns a logger with lines for people, or with JSON in etcd's format.
func logger(level slog.Leveler, out io.Writer, console bool) *slog.Logger {
	if console {
		return logging.NewTerminal(out, level)
	}
	return logging.New(out, level)
}

// printVersion writes etcd's four lines, which tools parse, and our version.
func printVersion(w io.Writer) {
	fmt.Fprintf(w, "etcd Version: %s\n", buildinfo.ServerVersion)
	fmt.Fprintf(w, "Git SHA: %s\n", buildinfo.Commit())
	fmt.Fprintf(w, "Go Version: %s\n", runtime.Version())
	fmt.Fprintf(w, "Go OS/Arch: %s/%s\n", runtime.GOOS, runtime.GOARCH)
	fmt.Fprintf(w, "kvorum Version: %s\n", buildinfo.Version())
}
