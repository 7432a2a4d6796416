package server

import (
	"context"
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestReload_EnablesChangesAndDisablesTheAuditLog(t *testing.T) {
	dir, logs, url := t.TempDir(), t.TempDir(), "http://"+port.Free(t)
	parsed := func(flags ...string) *config.Server {
		return parse(t, dir, append([]string{
			"--listen-client-urls=" + url, "--advertise-client-urls=" + url, "--listen-peer-urls=http://127.0.0.1:0",
		}, flags...)...)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	reloads, ended, log := make(chan *config.Server), make(chan error, 1), &reloadLog{done: make(chan struct{}, 9)}
	go func() {
		ended <- Run(ctx, Options{Settings: parsed(), Reloads: reloads, Logger: slog.New(slog.NewTextHandler(log, nil))})
	}()
	c, err := login(t, strings.TrimPrefix(url, "http://"), "", "")
	must(t, err)
	wait.For(t, "the server", func() bool {
		_, err := c.Put(ctx, "before", "")
		return err == nil
	})
	first, second := filepath.Join(logs, "first.log"), filepath.Join(logs, "second.log")
	for _, step := range []struct{ key, level, file, logged string }{
		{"k1", "writes", first, `changed a setting" name=audit-log from=off to=writes`},
		{"k2", "all", filepath.Join(logs, "missing", "audit.log"), "its settings are unchanged"},
		{"k3", "all", second, `changed a setting" name=audit-log from=writes to=all`},
		{"k4", "off", second, `changed a setting" name=audit-log from=all to=off`},
		{"k5", "writes", first, `changed a setting" name=audit-log-file`},
	} {
		log.take()
		reloads <- parsed("--audit-log="+step.level, "--audit-log-file="+step.file)
		<-log.done
		if text := log.take(); !strings.Contains(text, step.logged) || strings.Contains(text, "a restart") {
			t.Errorf("%+v:\n%s", step, text)
		}
		_, err = c.Put(ctx, step.key, "")
		must(t, err)
		_, err = c.Get(ctx, step.key)
		must(t, err)
		exchange(t, "PUT", url+"/v2/keys/"+step.key, "value=1", "")
	}
	must(t, c.Close())
	stop()
	must(t, <-ended)

	keys := regexp.MustCompile(`"key":"([^"]*)"`)
	for path, want := range map[string]string{first: "k1 /k1 k2 /k2 k5 /k5", second: "k3 k3 /k3"} {
		var got []string
		for _, match := range keys.FindAllStringSubmatch(strings.Join(auditLines(t, path), "\n"), -1) {
			got = append(got, match[1])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s has records of %q, want %q", path, got, want)
		}
	}
}
