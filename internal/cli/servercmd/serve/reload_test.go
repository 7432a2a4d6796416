package serve

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
)

func TestReloader_PostponesAReloadUntilTheServerIsReady(t *testing.T) {
	want := new(config.Server)
	r := reloader{
		log: slog.New(slog.DiscardHandler), ready: make(chan struct{}), settings: make(chan *config.Server),
		parse: func() (*config.Server, []config.Note, error) { return want, nil, nil },
	}
	signals := make(chan os.Signal)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { r.run(ctx, signals) })

	signals <- syscall.SIGHUP
	signals <- syscall.SIGHUP // the first one has been handled
	close(r.ready)
	select {
	case got := <-r.settings:
		if got != want {
			t.Errorf("received other settings: %v", got)
		}
	case <-time.After(time.Minute):
		t.Error("no reload")
	}
}
