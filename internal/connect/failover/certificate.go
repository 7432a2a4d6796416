package failover

import (
	"bytes"
	"context"
	"crypto/tls"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// The client's certificate is read at random intervals between certificateInterval and twice that, so that a fleet whose
// certificates are renewed together does not reconnect together.
const certificateInterval = 15 * time.Second

// FollowCertificate moves the pool's calls to new connections whenever the client certificate in config changes, until ctx ends.
// TLS presents a certificate once per connection, so members would otherwise warn of the expiry of one that has been replaced.
// It also calls renewHTTP, since the pool does not own those connections.
func (p *Pool) FollowCertificate(ctx context.Context, config func() *tls.Config, renewHTTP func()) {
	read := func() []byte {
		get := config().GetClientCertificate
		if get == nil {
			return nil
		}
		pair, err := get(new(tls.CertificateRequestInfo))
		if err != nil || len(pair.Certificate) == 0 {
			return nil
		}
		return pair.Certificate[0]
	}
	var outdated []*Endpoint
	httpIsOutdated := false
	for last := read(); pause.For(ctx, certificateInterval+rand.N(certificateInterval)); {
		if current := read(); !bytes.Equal(current, last) {
			last, outdated, httpIsOutdated = current, slices.Clone(p.Endpoints()), true
		}
		outdated = slices.DeleteFunc(outdated, func(e *Endpoint) bool {
			replaced, remains := p.reconnect(ctx, e)
			if replaced && httpIsOutdated { // only now, because the members might have rejected the new certificate
				httpIsOutdated = false
				renewHTTP()
			}
			return !remains
		})
		if len(outdated) == 0 && httpIsOutdated {
			httpIsOutdated = false
			renewHTTP()
		}
	}
}

// reconnect replaces the connection to an endpoint if a new one works (F2). Requests in progress finish on the old one. Both
// results are false if there was no connection.
func (p *Pool) reconnect(ctx context.Context, e *Endpoint) (replaced, remains bool) {
	p.mu.Lock()
	conn, current, own := p.mu.conn, e.link, p.mu.own.lineage.ID
	p.mu.Unlock()
	if conn == nil {
		return false, false
	}
	spare := current.openSpare()
	if spare == nil {
		return false, false
	}
	spare.planned.Store(true)
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	r, responded := p.ask(ctx, conn, pin{e, spare})
	if !spare.settle(responded && !own.Differs(r.ID)) {
		return false, true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	e.useLinkLocked(spare)
	return true, false
}
