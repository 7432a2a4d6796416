package serve

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/config"
)

// A reloader reads the settings again at each SIGHUP, and sends them to a server that serves.
type reloader struct {
	log      *slog.Logger
	parse    func() (*config.Server, []config.Note, error)
	ready    chan struct{} // closed when the server serves
	settings chan *config.Server
}

// run returns when ctx ends, or when a SIGHUP means that the terminal of this process was closed.
func (r reloader) run(ctx context.Context) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	defer signal.Stop(signals)
	terminals := openTerminals()
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
		}
		if !slices.Equal(openTerminals(), terminals) {
			return
		}
		select {
		case <-r.ready:
			r.reload(ctx)
		default:
			r.log.Warn("the configuration is not reloaded, because the server does not serve yet")
		}
	}
}

func (r reloader) reload(ctx context.Context) {
	notifySystemd(daemon.SdNotifyReloading + "\n" + daemon.SdNotifyMonotonicUsec())
	defer notifySystemd(daemon.SdNotifyReady)
	settings, notes, err := r.parse()
	for _, note := range notes {
		r.log.Log(ctx, note.Level, note.Text)
	}
	if err != nil {
		r.log.Error("the configuration is invalid: the server keeps the former settings", "error", err)
		return
	}
	select {
	case <-ctx.Done():
	case r.settings <- settings:
	}
}

// openTerminals returns which of the standard files are terminals that are not closed yet.
func openTerminals() (all []int) {
	for fd := range 3 {
		if term.IsTerminal(fd) {
			all = append(all, fd)
		}
	}
	return all
}
