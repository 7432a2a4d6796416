package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

func TestProbes_RespondWhileWaitingToJoin(t *testing.T) {
	t.Parallel()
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

	const reason = "starting: waiting to be added to the cluster"
	wait.For(t, "the reason", func() bool { return probe(metrics+"/livez") == "503 "+reason })
	version := make(chan string, 1)
	go func() { version <- probe(clients + "/version") }()
	if got := probe(clients + "/health"); got != `503 {"health":"false","reason":"`+reason+`"}` {
		t.Errorf("/health: %s", got)
	}
	if got := probe(secure + "/readyz"); got != "503 "+reason {
		t.Errorf("a client that offers HTTP/2: %s", got)
	}

	run(t, t.TempDir(), "--listen-peer-urls="+first, "--auto-tls")
	if got := <-version; !strings.HasPrefix(got, "200 ") {
		t.Errorf("a request that is not a probe must wait for the start, got %s", got)
	}
	wait.For(t, "readiness", func() bool { return probe(metrics+"/readyz") == "200 ok" })
}

// waitingMember runs a member until the test ends, and returns a function that counts a text in its log.
func waitingMember(t *testing.T, dial DialFunc, s *config.Server) (logged func(text string) int) {
	recent := logging.NewRecent(slog.NewTextHandler(io.Discard, nil))
	o := Options{Settings: s, Logger: slog.New(recent), DialPeer: dial}
	ended := make(chan error)
	go func() { ended <- Run(t.Context(), o) }()
	t.Cleanup(func() { must(t, <-ended) })
	return func(text string) int { return strings.Count(fmt.Sprintf("%s", recent.Lines()), text) }
}

// probe returns the status code and the body of a response, or the error. Over TLS, it offers HTTP/2.
func probe(url string) string {
	client := http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true, DisableKeepAlives: true,
	}}
	r, err := client.Get(url)
	if err != nil {
		return err.Error()
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	return r.Status[:4] + strings.TrimSpace(string(body))
}

func TestProbes_RespondWhileWaitingForCertificates(t *testing.T) {
	testenv.Parallel(t)
	first := run(t, t.TempDir(), "--listen-peer-urls=https://127.0.0.1:0")
	const reason = "starting: waiting for the certificates of the cluster"
	token := first.ca().NewJoinToken(time.Now().Add(time.Hour)).String()
	for _, kind := range []string{"replica", "auto-tls", "witness"} {
		t.Run(kind, func(t *testing.T) {
			dialing, reachable := new(atomic.Bool), make(chan struct{})
			dial := func(ctx context.Context, network, address string) (net.Conn, error) {
				dialing.Store(true)
				select {
				case <-reachable:
				case <-ctx.Done():
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			}
			plain, secure, metrics := "http://"+port.Free(t), "https://"+port.Free(t), "http://"+port.Free(t)
			s := parse(t, t.TempDir(), "--name="+kind, "--join="+first.peerAddress(), "--join-token="+token,
				fmt.Sprint("--auto-tls=", kind == "auto-tls"),
				"--listen-peer-urls=https://127.0.0.1:0", "--listen-client-urls="+plain+","+secure, "--listen-metrics-urls="+metrics)
			s.Replica, s.Witness = kind == "replica", kind == "witness"
			waitingMember(t, dial, s)

			wait.For(t, "the first attempt", dialing.Load)
			if got := probe(metrics + "/livez"); got != "503 "+reason {
				t.Errorf("/livez: %s", got)
			}
			if got := probe(plain + "/health"); kind != "witness" && got != `503 {"health":"false","reason":"`+reason+`"}` {
				t.Errorf("/health: %s", got)
			}
			if got := probe(secure + "/readyz"); kind == "auto-tls" && got != "503 "+reason {
				t.Errorf("a port with its own certificate: %s", got)
			}
			if kind == "replica" { // A voter or a witness that stops would cost the first member its quorum.
				close(reachable)
				wait.For(t, "readiness", func() bool { return probe(metrics+"/readyz") == "200 ok" && probe(secure+"/readyz") == "200 ok" })
			}
		})
	}
}

// A member opens each socket once, although it passes through three phases. Its peer port has no handler at first.
func TestStart_ListensOnce(t *testing.T) {
	testenv.Parallel(t)
	first := run(t, t.TempDir(), "--listen-peer-urls=https://127.0.0.1:0")
	var opened atomic.Int32
	ctx, cancel := context.WithCancel(socket.WithListen(t.Context(), func(ctx context.Context, network, address string) (net.Listener, error) {
		opened.Add(1)
		return new(net.ListenConfig).Listen(ctx, network, address)
	}))
	reachable := make(chan struct{})
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		select {
		case <-reachable:
		case <-ctx.Done():
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	clients, peers := "http://"+port.Free(t), "https://"+port.Free(t)
	s := parse(t, t.TempDir(), "--name=b", "--join="+first.peerAddress(), "--listen-peer-urls="+peers,
		"--listen-client-urls="+clients, "--join-token="+first.ca().NewJoinToken(time.Now().Add(time.Hour)).String())
	s.Replica = true
	ended := make(chan error)
	go func() { ended <- Run(ctx, Options{Settings: s, DialPeer: dial}) }()
	defer func() { cancel(); must(t, <-ended) }()

	wait.For(t, "the wait for certificates", func() bool { return strings.Contains(probe(clients+"/livez"), "certificates") })
	if got := probe(peers + "/members"); !strings.HasSuffix(got, "EOF") && !strings.Contains(got, "reset") {
		t.Errorf("the peer port has not closed the connection: %s", got)
	}
	close(reachable)
	wait.For(t, "readiness", func() bool { return probe(clients+"/readyz") == "200 ok" })
	if got := opened.Load(); got != 2 {
		t.Errorf("opened %d sockets for 2 URLs", got)
	}
}

func TestStart_LogsUnreachableMemberOnce(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	ca, err := certificate.CreateAuthority(t.TempDir(), time.Now())
	must(t, err)
	var attempts atomic.Int32
	dial := func(context.Context, string, string) (net.Conn, error) {
		return nil, fmt.Errorf("attempt %d failed", attempts.Add(1))
	}
	logged := waitingMember(t, dial, parse(t, t.TempDir(), "--listen-peer-urls=https://127.0.0.1:0", "--join="+port.Free(t),
		"--join-token="+ca.NewJoinToken(time.Now().Add(time.Hour)).String()))
	wait.For(t, "three attempts", func() bool { return attempts.Load() >= 3 })
	if first, second := logged("attempt 1 failed"), logged("attempt 2 failed"); first != 1 || second != 0 {
		t.Errorf("the first attempt is logged %d times and the second %d times, want 1 and 0", first, second)
	}
}

func TestStart_LogsWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	own, absent := "http://"+port.Free(t), "http://"+port.Free(t)
	for reason, flags := range map[string][]string{
		"looking for the cluster to join":        {"--initial-cluster-state=existing", "--initial-cluster=a=" + own + ",b=" + absent},
		"registering with the discovery service": {"--discovery-token=t", "--discovery-endpoints=" + absent},
	} {
		t.Run(reason, func(t *testing.T) {
			clients := "http://" + port.Free(t)
			logged := waitingMember(t, nil, parse(t, t.TempDir(), append(flags, "--name=a", "--listen-peer-urls="+own, "--initial-advertise-peer-urls="+own,
				"--listen-client-urls="+clients, "--advertise-client-urls="+clients)...))
			wait.For(t, "a response", func() bool { return strings.HasPrefix(probe(clients+"/livez"), "503 starting") })
			wait.For(t, "the log line", func() bool { return logged(reason) == 1 })
		})
	}
}
