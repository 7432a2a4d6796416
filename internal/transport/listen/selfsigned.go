package listen

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
)

// A certificate is renewed when less than 1/renewPart of its validity is left.
const renewPart = 10

// renewSelfSigned configures t to use a self-signed certificate in AutoDir. It sets Renew to a function that creates
// the certificate if it is missing, invalid, close to expiry, or does not cover AutoHosts.
func (t *TLS) renewSelfSigned() {
	name, hosts, validity := filepath.Join(t.AutoDir, certificate.SelfSignedName), t.AutoHosts, t.AutoValidity
	t.CertFile, t.KeyFile = name, name
	t.Renew = func() error {
		now := time.Now()
		if data, err := os.ReadFile(name); err == nil {
			pair, err := tls.X509KeyPair(data, data)
			if err == nil && now.After(pair.Leaf.NotBefore) && pair.Leaf.NotAfter.Sub(now) > validity/renewPart && certificate.Covers(pair.Leaf, hosts) {
				return nil
			}
		}
		data, err := certificate.SelfSigned(hosts, now, validity)
		if err == nil {
			err = certificate.WriteFile(name, data)
		}
		if err != nil {
			return fmt.Errorf("listen: create a self-signed certificate: %w", err)
		}
		return nil
	}
}
