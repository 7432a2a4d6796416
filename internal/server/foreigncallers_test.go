package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// distrust connects to a peer port as a client that trusts no CA.
func distrust(t *testing.T, address, serverName string) {
	t.Helper()
	_, err := tls.Dial("tcp", address, &tls.Config{ServerName: serverName, RootCAs: x509.NewCertPool()})
	if !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Fatalf("the handshake has ended with %v", err)
	}
}

func TestForeignCallers_AreReportedButNeverStopAMember(t *testing.T) {
	t.Parallel()
	first := run(t, filepath.Join(t.TempDir(), "m1"), peerPort)
	facts := first.machineFacts()
	wait.For(t, "the report", func() bool {
		distrust(t, first.peerAddress(), certificate.MemberName)
		return facts().ForeignCallers == "127.0.0.1"
	})
	_, err := first.connect("").Put(t.Context(), "key", "value")
	must(t, err)
}

func TestForeignCallers_PreventOnlyTheFirstBootstrap(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "m1")
	log := slog.New(slog.DiscardHandler)
	// check runs the steps of a start up to the bootstrap, while a client calls.
	check := func(serverName string) error {
		settings := parse(t, dir, peerPort, "--initial-advertise-peer-urls=https://m1.invalid:2380")
		s := &Server{Settings: settings}
		if err := bootstrap.Prepare(settings, log); err != nil {
			return err
		}
		var err error
		s.listeners, err = openListeners(t.Context(), settings, bootstrap.Identity{}, new(ports), nil, log)
		must(t, err)
		defer s.listeners.close()
		s.dir, err = bootstrap.OpenDataDir(dir)
		must(t, err)
		defer s.dir.Close()
		wait.For(t, "the call", func() bool {
			distrust(t, settings.ListenPeerURLs[0].Host, serverName)
			return serverName != certificate.MemberName || s.listeners.foreignCallers.hosts() != ""
		})
		return s.checkBootstrap(t.Context())
	}

	must(t, check("monitoring"))
	must(t, os.RemoveAll(dir))
	for range 2 { // a restart does not forget it
		if err := check(certificate.MemberName); err == nil || !strings.Contains(err.Error(), "join-token --rejoin") {
			t.Fatalf("the start has ended with %v", err)
		}
	}
	must(t, os.Remove(filepath.Join(dir, "STOPPED")))
	must(t, check(certificate.MemberName))
}
