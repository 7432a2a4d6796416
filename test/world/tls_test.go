//go:build process

package world

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// certificateLifetime is shorter than any run, so a process that keeps its first certificate cannot reconnect.
const certificateLifetime = 30 * time.Second

func (w *world) scheme(port int) string {
	if w.has(withTLS) && port != clientPort {
		return "https"
	}
	return "http"
}

// advertisedPort returns the port at which Go clients, commands and the proxy reach a member.
func (w *world) advertisedPort() int {
	if w.has(withTLS) {
		return tlsPort
	}
	return clientPort
}

// usesTLS is false behind the proxy and the balancer, which serve clear text.
func (m *machine) usesTLS() bool { return m.w.has(withTLS) && m.route() == nil }

// tlsFiles returns the files that all machines share.
func (w *world) tlsFiles() tlsfiles.Files {
	return tlsfiles.Files{
		CA: filepath.Join(w.dir, "ca.crt"), Cert: filepath.Join(w.dir, "tls.crt"), Key: filepath.Join(w.dir, "tls.key"),
		Warn: func(err error) { w.machines[observerName].logf("%v", err) },
	}
}

func (w *world) tlsFlags() (flags []string) {
	if !w.has(withTLS) {
		return nil
	}
	files := w.tlsFiles()
	for _, side := range []string{"--", "--peer-"} {
		flags = append(flags, side+"cert-file="+files.Cert, side+"key-file="+files.Key, side+"trusted-ca-file="+files.CA, side+"client-cert-auth")
	}
	return flags
}

// startCA writes the files, and renews the certificate after each third of its lifetime. It has no common name, which
// would identify a user.
func (w *world) startCA() {
	files := w.tlsFiles()
	write := func(name, kind string, der []byte, err error) {
		must(err)
		must(os.WriteFile(name+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		must(os.Rename(name+".new", name))
	}
	caPublic, caKey, _ := ed25519.GenerateKey(nil) // the default source does not fail
	public, key, _ := ed25519.GenerateKey(nil)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	write(files.Key, "PRIVATE KEY", der, err)
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err = x509.CreateCertificate(rand.Reader, ca, ca, caPublic, caKey)
	write(files.CA, "CERTIFICATE", der, err)
	renew := func() {
		leaf := &x509.Certificate{
			Subject: pkix.Name{Organization: []string{"shop"}}, NotBefore: time.Now(), NotAfter: time.Now().Add(certificateLifetime),
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		}
		for _, name := range append([]string{foreignName, extraMemberName}, memberNames...) {
			leaf.IPAddresses = append(leaf.IPAddresses, w.machines[name].addr.AsSlice())
		}
		der, err := x509.CreateCertificate(rand.Reader, leaf, ca, public, caKey)
		write(files.Cert, "CERTIFICATE", der, err)
	}
	renew()
	w.running.Go(func() {
		for pause.For(w.ctx, certificateLifetime/3) {
			renew()
		}
	})
}
