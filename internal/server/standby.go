package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/standby"
	"github.com/kvorum/kvorum/internal/system/readonce"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// standbyControl is a follower that also knows how clients reach this member.
type standbyControl struct {
	*standby.Follower
	settings    *config.Server
	credentials *listen.Credentials // of the client port; nil without TLS
}

// CheckTrust returns why the clients of the source would reject this member. It assumes that they trust the CAs with which
// this member verifies the source. It does not check host names, since the clients may be given new ones.
func (s standbyControl) CheckTrust() error {
	source := s.settings.Follow
	isSecure := func(url string) bool { return strings.HasPrefix(url, "https://") }
	switch {
	case source.CAFile == "" && !slices.ContainsFunc(source.Endpoints, isSecure):
		return nil
	case s.credentials == nil:
		return errors.New("the source uses TLS, but this member does not")
	}
	o := x509.VerifyOptions{Intermediates: x509.NewCertPool()}
	if source.CAFile != "" {
		text, err := readonce.File(source.CAFile)
		if o.Roots = x509.NewCertPool(); err != nil || !o.Roots.AppendCertsFromPEM(text) {
			return nil // nothing is known about the clients
		}
	}
	own, err := s.credentials.Server().GetConfigForClient(new(tls.ClientHelloInfo))
	if err != nil {
		return err
	}
	chain, err := x509.ParseCertificates(slices.Concat(own.Certificates[0].Certificate...))
	if err != nil || len(chain) == 0 {
		return err
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(o); err != nil {
		return fmt.Errorf("the source's CA does not verify its certificate (%w)", err)
	}
	return nil
}
