package proxy

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

const (
	revocationsInterval = 2 * time.Second
	revocationsTimeout  = 3 * time.Second
)

// revocations is the proxy's copy of the cluster's revoked certificates. The last copy stays in force while the
// cluster is unavailable.
type revocations struct {
	revoked atomic.Pointer[certificate.Revoked]

	// Owned by the caller of update.
	tag     string // ETag of revoked
	failing bool
}

// check returns an error if a verified client certificate must be rejected.
func (r *revocations) check(cert *x509.Certificate) error {
	var revoked certificate.Revoked
	if known := r.revoked.Load(); known != nil {
		revoked = *known
	}
	return revoked.CheckClient(cert)
}

// follow updates the copy until ctx ends.
func (r *revocations) follow(ctx context.Context, members http.RoundTripper, c *listen.Credentials, log *slog.Logger) {
	ticker := time.NewTicker(revocationsInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			r.update(ctx, members, c, log)
		}
	}
}

// update reads the list from a member, and closes the connections of certificates in it or in --client-crl-file.
func (r *revocations) update(ctx context.Context, members http.RoundTripper, c *listen.Credentials, log *slog.Logger) {
	c.Refresh()
	changed, err := r.fetch(ctx, members)
	if changed {
		c.CloseRevoked()
	}
	if err != nil && !r.failing && ctx.Err() == nil {
		log.Warn("cannot read the revoked certificates of the cluster", "error", err)
	}
	r.failing = err != nil
}

func (r *revocations) fetch(ctx context.Context, members http.RoundTripper) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, revocationsTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://member/api/v1/revocations", nil)
	if err != nil {
		return false, err
	}
	request.Header.Set("If-None-Match", r.tag)
	response, err := members.RoundTrip(request)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return false, fmt.Errorf("GET %s: %s", request.URL.Path, response.Status)
	}
	var list certificate.RevocationList
	if err := json.NewDecoder(response.Body).Decode(&list); err != nil || list.Revocations == nil {
		return false, err
	}
	revoked := list.Revoked()
	r.revoked.Store(&revoked)
	r.tag = response.Header.Get("ETag")
	return true, nil
}
