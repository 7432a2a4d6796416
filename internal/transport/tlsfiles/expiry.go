package tlsfiles

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	firstWarning    = 10 * time.Second // short commands stay quiet, since scripts may parse their standard error
	warningInterval = 24 * time.Hour
)

// WarnOfExpiry calls Files.Warn daily while the certificate in the files of cfg is due for renewal, until ctx ends. A
// check at each handshake would not be enough: a connection outlasts its certificate, and only the next one fails.
func WarnOfExpiry(ctx context.Context, cfg clientv3.Config) {
	o := optionOf(cfg)
	if o == nil {
		return
	}
	for wait := firstWarning; pause.For(ctx, wait); {
		cert := o.loader.Reload().pair.Leaf
		if cert == nil {
			return
		}
		if wait = min(time.Until(certificate.RenewalDue(cert)), warningInterval); wait > 0 {
			continue
		}
		verb := "expired"
		wait = warningInterval
		if left := time.Until(cert.NotAfter); left > 0 {
			verb, wait = "expires", min(left, wait)
		}
		o.files.Warn(fmt.Errorf("the client certificate of %q %s at %s: replace %s and its key, or new connections fail",
			cert.Subject.CommonName, verb, cert.NotAfter.UTC().Format(time.RFC3339), o.files.Cert))
	}
}
