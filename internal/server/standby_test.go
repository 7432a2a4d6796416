package server

import (
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

func TestStandby_NeedsACertificateFromTheCAOfItsSource(t *testing.T) {
	source, other := authority.New(t, "source"), authority.New(t, "other")
	issuedBy := func(ca *authority.Authority) *listen.Credentials {
		cert, key := ca.Issue("standby").Files(t)
		c, err := listen.TLS{CertFile: cert, KeyFile: key}.Load()
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for name, c := range map[string]struct {
		caFile  string
		own     *listen.Credentials
		trusted bool
	}{
		"no TLS in either cluster": {"", nil, true},
		"the same CA":              {source.File(), issuedBy(source), true},
		"another CA":               {source.File(), issuedBy(other), false},
		"no TLS here":              {source.File(), nil, false},
	} {
		s := standbyControl{settings: new(config.Server), credentials: c.own}
		s.settings.Follow.CAFile = c.caFile
		if err := s.CheckTrust(); (err == nil) != c.trusted {
			t.Errorf("%s: %v", name, err)
		}
	}
}
