package server

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func TestReload_AppliesLimitsAndNamesWhatNeedsARestart(t *testing.T) {
	dir := t.TempDir()
	parsed := func(flags ...string) *config.Server {
		return parse(t, dir, append([]string{
			"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0", "--listen-peer-urls=http://127.0.0.1:0",
		}, flags...)...)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	reloads, ended := make(chan *config.Server), make(chan error, 1)
	metrics, level := new(metric.Registry), new(slog.LevelVar)
	log := &reloadLog{done: make(chan struct{}, 9)}
	go func() {
		ended <- Run(ctx, Options{
			Settings: parsed("--max-connections=50"), Metrics: metrics, Reloads: reloads, Level: level,
			Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: level})),
		})
	}()
	reload := func(flags ...string) string {
		t.Helper()
		log.take()
		select {
		case reloads <- parsed(flags...):
		case err := <-ended:
			t.Fatal(err)
		}
		<-log.done
		return log.take()
	}

	changed := reload("--max-connections=60", "--quota-backend-bytes=1GiB", "--log-level=error")
	for _, want := range []string{
		`requires a restart" name=max-connections from=50 to=60`, `changed a setting" name=quota-backend-bytes from=0 to=1073741824`,
		`changed a setting" name=log-level from=info to=error`,
	} {
		if !strings.Contains(changed, want) {
			t.Errorf("the log lacks %s:\n%s", want, changed)
		}
	}
	if strings.Count(changed, "setting") != 3 {
		t.Errorf("the log names other settings, too:\n%s", changed)
	}
	if quota := metrics.Value("etcd_server_quota_backend_bytes"); quota != 1<<30 {
		t.Errorf("the quota is %v", quota)
	}
	for deadline := time.Now().Add(time.Minute); level.Level() != slog.LevelError; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the level is", level.Level())
		}
	}

	// The restart is still pending.
	again := reload("--max-connections=60", "--quota-backend-bytes=1GiB", "--log-level=error")
	if strings.Count(again, "setting") != 1 || !strings.Contains(again, "name=max-connections") {
		t.Errorf("a reload without changes logs:\n%s", again)
	}
	stop()
	must(t, <-ended)
}

// reloadLog collects the log, and reports the last line of each reload.
type reloadLog struct {
	mu   sync.Mutex
	text bytes.Buffer
	done chan struct{}
}

func (l *reloadLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(line)
	if bytes.Contains(line, []byte("reloaded the configuration")) {
		l.done <- struct{}{}
	}
	return len(line), nil
}

func (l *reloadLog) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}
