package tlsfiles

import (
	"context"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/testenv/authority"
)

func write(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestApply_ReadsItsFiles(t *testing.T) {
	pair, dir := authority.New(t, "ca").Issue("alice"), t.TempDir()
	file := func(name, text string) string { return write(t, filepath.Join(dir, name), text) }
	cert := string(pair.Cert)
	certFile, keyFile := file("cert", "\ufeff"+cert), file("key", string(pair.Key))
	var cfg clientv3.Config
	if err := (Files{}).Apply(&cfg); cfg.TLS != nil || err != nil {
		t.Errorf("without files: %v, %v", cfg.TLS, err)
	}
	var warned error
	err := Files{certFile, keyFile, file("part", cert+cert[:100]), func(err error) { warned = err }}.Apply(&cfg)
	if err != nil || cfg.TLS.RootCAs == nil || warned == nil || !strings.Contains(warned.Error(), "part is only partly usable") {
		t.Fatalf("%v, warned of %v", err, warned)
	}
	if shown, err := cfg.TLS.GetClientCertificate(nil); err != nil || len(shown.Certificate) != 1 {
		t.Errorf("it shows %v, %v", shown, err)
	}
	for want, files := range map[string]Files{
		"together":               {Cert: certFile},
		"no such file":           {CA: filepath.Join(dir, "none")},
		"key: the file is empty": {Cert: certFile, Key: file("empty key", "")},
		"no certificate":         {CA: keyFile},
	} {
		if err := files.Apply(&cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestCurrent_HasTheLastValidCAs(t *testing.T) {
	former, next := authority.New(t, "former"), authority.New(t, "next")
	var given, found clientv3.Config
	file, warnings := former.File(), 0
	if err := (Files{CA: file, Warn: func(error) { warnings++ }}).Apply(&given); err != nil {
		t.Fatal(err)
	}
	TrustAlso(&found, []string{file, file + ".missing"})
	for _, step := range []struct {
		text    []byte
		trusted *authority.Authority
	}{{former.PEM, former}, {next.PEM[:100], former}, {next.PEM, next}} {
		write(t, file, string(step.text))
		for _, cfg := range []clientv3.Config{given, found} {
			for _, ca := range []*authority.Authority{former, next} {
				_, err := ca.Issue("server").Leaf.Verify(x509.VerifyOptions{Roots: Current(cfg).RootCAs})
				if (err == nil) != (ca == step.trusted) {
					t.Errorf("with %q: %v", step.text, err)
				}
			}
		}
	}
	if warnings != 1 {
		t.Errorf("%d warnings about one incomplete file", warnings)
	}
}

func TestWarnOfExpiry_WarnsDailyUntilTheRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		ca := authority.New(t, "ca")
		forAYear := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(365 * day) }
		cert, key := ca.Issue("alice", forAYear).Files(t)
		warnings := make(chan error, 1000)
		var cfg clientv3.Config
		if err := (Files{Cert: cert, Key: key, Warn: func(err error) { warnings <- err }}).Apply(&cfg); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(365*day-certificate.ExpiresSoon+2*day+time.Hour, func() {
			renewed := ca.Issue("alice", forAYear)
			write(t, cert, string(renewed.Cert))
			write(t, key, string(renewed.Key))
		})
		ctx, cancel := context.WithTimeout(t.Context(), 400*day)
		defer cancel()
		WarnOfExpiry(ctx, cfg)
		if len(warnings) != 3 {
			t.Fatalf("%d warnings in three days", len(warnings))
		}
		if text := (<-warnings).Error(); !strings.Contains(text, `"alice" expires at 2000-12-31`) {
			t.Error(text)
		}
	})
}
