package serve

import (
	"context"
	"log/slog"
	"os"
	"slices"

	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/config"
)

// A reloader rereads the settings at each SIGHUP, and sends them to the server once it is ready.
type reloader struct {
	log      *slog.Logger
	parse    func() (*config.Server, []config.Note, error)
	ready    chan struct{} // closed when the server serves
	settings chan *config.Server
}

// run returns when ctx ends, or when a SIGHUP means that the terminal of this process was closed. A reload that is
// requested during the start takes place as soon as the server is ready.
func (r reloader) run(ctx context.Context, signals <-chan os.Signal) {
	terminals := openTerminals()
	var due <-chan struct{} // r.ready while a reload is pending
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
			if !slices.Equal(openTerminals(), terminals) {
				return
			}
			due = r.ready
		case <-due:
			due = nil
			r.reload(ctx)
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
		r.log.Error("the configuration is invalid: the server keeps the previous settings", "error", err)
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
