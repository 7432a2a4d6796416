package server

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

func TestProbes_RespondWhileWaitingToJoin(t *testing.T) {
	first, clients, metrics := "http://"+port.Free(t), "http://"+port.Free(t), "http://"+port.Free(t)
	secure := "https://" + port.Free(t)
	s, _, err := config.Parse([]string{
		"--name=c", "--data-dir=" + t.TempDir(), "--join=" + first, "--listen-peer-urls=http://127.0.0.1:0",
		"--auto-tls", "--listen-client-urls=" + clients + "," + secure,
		"--advertise-client-urls=" + clients, "--listen-metrics-urls=" + metrics,
	}, nil, "kvorum")
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		ended <- Run(ctx, Options{Settings: s, Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
	}()
	defer func() { cancel(); must(t, <-ended) }()
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}}
	defer client.CloseIdleConnections()
	get := func(url string) string {
		r, err := client.Get(url)
		if err != nil {
			return err.Error()
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return r.Status[:4] + strings.TrimSpace(string(body))
	}

	const reason = "starting: waiting to be added to the cluster"
	wait.For(t, "the reason", func() bool { return get(metrics+"/livez") == "503 "+reason })
	version := make(chan string, 1)
	go func() { version <- get(clients + "/version") }()
	if got := get(clients + "/health"); got != `503 {"health":"false","reason":"`+reason+`"}` {
		t.Errorf("/health: %s", got)
	}
	if got := get(secure + "/readyz"); got != "503 "+reason {
		t.Errorf("a client that offers HTTP/2: %s", got)
	}

	run(t, t.TempDir(), "--listen-peer-urls="+first, "--auto-tls")
	if got := <-version; !strings.HasPrefix(got, "200 ") {
		t.Errorf("a request that is not a probe must wait for the start, got %s", got)
	}
	wait.For(t, "readiness", func() bool { return get(metrics+"/readyz") == "200 ok" })
}
