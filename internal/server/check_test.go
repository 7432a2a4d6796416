package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
)

func mixedRecipients(t *testing.T) string {
	//lint:ignore SA1019 Users have such keys.
	classic, err := age.GenerateX25519Identity()
	must(t, err)
	hybrid, err := age.GenerateHybridIdentity()
	must(t, err)
	return fmt.Sprint(classic.Recipient(), ",", hybrid.Recipient())
}

// tryStart returns the error of a start, or nil once the server is ready.
func tryStart(t *testing.T, s *config.Server, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	isReady := false
	err := Run(ctx, Options{Settings: s, Logger: log, Ready: func() { isReady = true; cancel() }})
	if err == nil && !isReady {
		return context.DeadlineExceeded
	}
	return err
}

// TestCheck_PredictsTheStart gives each setting that takes text each kind of bad value, and compares the check with a real start.
func TestCheck_PredictsTheStart(t *testing.T) {
	testenv.Full(t)
	testenv.SingleGoroutine(t)
	dir := t.TempDir()
	t.Chdir(dir) // some values are relative paths
	path := func(name string) string { return filepath.Join(dir, name) }
	ca := authority.New(t, "ca")
	pair := ca.Issue("m")
	for name, text := range map[string][]byte{"cert": pair.Cert, "key": pair.Key, "ca": ca.PEM} {
		must(t, os.WriteFile(name, text, 0o600))
	}
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer occupied.Close()
	values := []string{
		path("missing/file"), path("garbage"), path("garbage/file"), "two words", occupied.Addr().String(), "http://" + occupied.Addr().String(),
		"https://127.0.0.1:0", "unix://" + path("missing/socket"), "s3://bucket?endpoint=127.0.0.1:1",
		"jwt,sign-method=RS256,priv-key=" + path("missing/key"), "jwt,sign-method=unknown,priv-key=key",
	}
	provided := []string{"--cert-file=cert", "--key-file=key", "--trusted-ca-file=ca"}
	peers := []string{"--peer-cert-file=cert", "--peer-key-file=key", "--peer-trusted-ca-file=ca"}
	// The flags without which the settings with a prefix have no effect, and those with which they take another path.
	contexts := map[string][][]string{
		"audit-": {{"--audit-log=writes"}}, "backup-": {{"--backup-to=backups"}}, "dns-": {{"--listen-dns=127.0.0.1:0"}},
		"follow-": {{"--follow=https://127.0.0.1:1", "--follow-cert=cert", "--follow-key=key"}},
		"cert-":   {provided}, "key-": {provided}, "client-": {provided, {"--auto-tls"}}, "trusted-": {provided, {"--auto-tls"}},
		"cipher-": {provided, {"--auto-tls"}}, "peer-": {peers}, "authority-": {{"--listen-peer-urls=https://127.0.0.1:0"}},
	}
	settingsOf := func(data string, flags ...string) (*config.Server, error) {
		s, _, err := config.Parse(append([]string{
			"--data-dir=" + data, "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
			"--listen-peer-urls=http://127.0.0.1:0", "--unsafe-no-fsync", "--bcrypt-cost=4",
		}, flags...), nil, "kvorum")
		return s, err
	}
	base, err := settingsOf("original")
	must(t, err)
	must(t, tryStart(t, base, nil))

	starts, failures := 0, 0
	compare := func(hasData bool, flags ...string) (started bool) {
		for _, name := range []string{"data", "missing", "garbage", "two words"} {
			must(t, os.RemoveAll(name))
		}
		must(t, os.WriteFile("garbage", []byte("neither\na key nor a password\n"), 0o600))
		if hasData {
			must(t, os.Rename("original", "data"))
			defer func() { must(t, os.Rename("data", "original")) }()
		}
		s, err := settingsOf("data", flags...)
		if err != nil {
			return false
		}
		found := Options{Settings: s}.Check(t.Context())
		if _, err := os.Stat("missing"); err == nil {
			t.Errorf("%q: the check has created a directory", flags)
		}
		if !hasData && len(found.Start) == 0 && s.CheckBootstrap(t.Context()) != nil {
			return false // config check reports that separately
		}
		err = tryStart(t, s, nil)
		starts++
		if err != nil {
			failures++
		}
		if (err != nil) != (len(found.Start) > 0) {
			t.Errorf("%q, with data: %t: the start returns %v, but the check %q", flags, hasData, err, found.Start)
		}
		return err == nil
	}
	for _, setting := range base.Effective() {
		_, isText := setting.Value.(string)
		// The program opens the log; see the test of its package. The others make a server wait for members or name servers.
		isElsewhere := setting.Name == "log-outputs" || slices.Contains([]string{"join", "discovery-srv", "host"}, setting.Name)
		if _, isList := setting.Value.([]string); (!isText && !isList) || isElsewhere {
			continue
		}
		all := [][]string{nil}
		for prefix, flags := range contexts {
			if strings.HasPrefix(setting.Name, prefix) {
				all = flags
			}
		}
		for _, flags := range all {
			for i, value := range values {
				edited := append(slices.Clone(flags), "--"+setting.Name+"="+value)
				if compare(true, edited...) && i == 0 && !strings.HasPrefix(setting.Name, "follow") {
					compare(false, edited...)
				}
			}
		}
	}
	t.Logf("%d starts, of which %d failed", starts, failures)
	if failures < 50 || starts-failures < 50 {
		t.Error("the values no longer reach the start")
	}
}

func TestCheck_SaysWhatFailsOnAnyMachine(t *testing.T) {
	dir := t.TempDir()
	for flags, anywhere := range map[string]bool{
		"--backup-to=s3://b/p?endpoint=127.0.0.1:1":               true,
		"--backup-to=b --backup-recipients=ssh-ed25519":           true,
		"--auth-token=jwt,sign-method=unknown,priv-key=k":         true,
		"--cipher-suites=unknown":                                 true,
		"--listen-dns=53":                                         true,
		"--listen-dns=127.0.0.1:0 --dns-domain=a..b":              true,
		"--auth-token=jwt,sign-method=RS256,priv-key=DIR/missing": false,
		"--log-outputs=DIR/missing/log":                           false,
		"--audit-log=all --audit-log-file=DIR/missing/log":        false,
		"--discovery-token=t --discovery-endpoints=127.0.0.1:1 --discovery-cacert=x --auto-tls --peer-auto-tls": false,
	} {
		s := parse(t, filepath.Join(dir, "m"), append(strings.Fields(strings.ReplaceAll(flags, "DIR", dir)), peerPort)...)
		if found := (Options{Settings: s}).Check(t.Context()).Start; len(found) != 1 || configerr.IsAnywhere(found[0]) != anywhere {
			t.Errorf("%s: got %q", flags, found)
		}
	}
}

func TestStart_OnlyLogsRecipientsThatCannotBeCombined(t *testing.T) {
	dir, log := t.TempDir(), new(sharedLog)
	s := parse(t, filepath.Join(dir, "m"), peerPort, "--backup-to="+filepath.Join(dir, "b"), "--backup-recipients="+mixedRecipients(t))
	if found := (Options{Settings: s}).Check(t.Context()); found.Backups == nil || len(found.Start) > 0 {
		t.Errorf("got %+v", found)
	}
	must(t, tryStart(t, s, slog.New(slog.NewTextHandler(log, nil))))
	if text := log.take(); !strings.Contains(text, "backups cannot be encrypted") {
		t.Errorf("the log is %s", text)
	}
}
