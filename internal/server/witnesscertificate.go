package server

import (
	"context"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// enrollWitness gets the certificate with which a witness can ask to be added.
func enrollWitness(ctx context.Context, s *config.Server, id bootstrap.Identity, o bootstrap.EnrollOptions) error {
	if id.Started && !id.Removed { // an existing witness that has lost its certificate files
		return bootstrap.CertifyWitness(ctx, o, id.Member, nil, true)
	}
	if own, err := certificate.OpenWitness(o.Dir); err == nil && own.ID == 0 && o.Token == "" {
		return nil // the previous attempt has already obtained the certificate
	}
	return bootstrap.CertifyWitness(ctx, o, 0, s.InitialAdvertisePeerURLs.Strings(), true)
}

// identifyWitness gets a certificate with the ID of a witness that was just added.
func (s *Server) identifyWitness(ctx context.Context) error {
	if !s.Settings.Witness || !s.Settings.PeerTLS.Cluster {
		return nil
	}
	o := enrollOptions(s.Settings, s.listeners.dial, s.log)
	if own, err := certificate.OpenWitness(o.Dir); err != nil || own.ID == s.dir.Identity.Member {
		return nil // it has the key of the CA, or the right certificate
	}
	o.Join = peerURLsOf(s.dir.Identity.OtherMembers(), o.Join)
	if err := bootstrap.CertifyWitness(ctx, o, s.dir.Identity.Member, nil, true); err != nil {
		return fmt.Errorf("get the certificate of this witness: %w", err)
	}
	return nil
}

// witnessRenewalPause is the least time between two renewals. If the clock of the witness is wrong by weeks, each new
// certificate is due at once.
const witnessRenewalPause = time.Hour

// renewWitness requests a new certificate from the members if one is due. A witness that still has the CA's key
// exchanges it for a certificate.
func (s *Server) renewWitness(ctx context.Context) error {
	a, view := s.listeners.issuer, s.member.View()
	own, hasKey := certificate.OpenWitness(a.dir)
	if hasKey == nil && !own.Due(time.Now()) {
		return nil
	}
	if hasKey == nil && time.Since(a.renewed) < witnessRenewalPause {
		return nil
	}
	o := enrollOptions(s.Settings, s.listeners.dial, s.log)
	o.Join = peerURLsOf(view.Members(), nil)
	// A token replaces an expired certificate. Unlike a rejoin, that needs no quorum and keeps the log.
	expired := hasKey == nil && own.Expired(time.Now())
	if token, err := certificate.ParseJoinToken(o.Token); !expired || err != nil || token.Expired(time.Now()) {
		o.Token = ""
	}
	if err := bootstrap.CertifyWitness(ctx, o, s.dir.Identity.Member, nil, false); err != nil && expired {
		return fmt.Errorf("the certificate of this witness has expired: restart it with a new --join-token, which "+
			"'kvorum join-token' prints on a member: %w", err)
	} else if err != nil {
		return fmt.Errorf("renew the certificate of this witness: %w", err)
	}
	a.renewed = time.Now()
	if hasKey != nil {
		s.log.Warn("this witness has deleted its copy of the CA's key; to make copies of its disk useless, run " +
			"'kvorum cert rotate' on a member")
	}
	s.listeners.reloadCertificates()
	return nil
}

// peerURLsOf returns the given addresses, followed by those of the members with data.
func peerURLsOf(members []state.Member, given []string) []string {
	urls := append([]string{}, given...)
	for _, m := range members {
		if !m.Witness {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}
