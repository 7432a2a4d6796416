package server

import (
	"errors"
	"io/fs"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

func TestPlanCA_ChoosesTheSource(t *testing.T) {
	now := time.Now()
	own, err := certificate.CreateAuthority(t.TempDir(), now)
	must(t, err)
	other, err := certificate.CreateAuthority(t.TempDir(), now)
	must(t, err)
	ownToken, otherToken := own.NewJoinToken(now).String(), other.NewJoinToken(now).String()
	var (
		none    = storedCertificates{err: fs.ErrNotExist}
		ca      = storedCertificates{ca: own}
		keyless = storedCertificates{err: fs.ErrNotExist, isWitness: true}

		fresh     = bootstrap.Identity{}
		clearText = bootstrap.Identity{Member: 1, Started: true}
		certified = bootstrap.Identity{Member: 1, Started: true, Certified: true}
		restored  = bootstrap.Identity{Member: 1, Restored: true}
	)
	for name, test := range map[string]struct {
		settings config.Server
		id       bootstrap.Identity
		stored   storedCertificates
		want     caPlan
	}{
		"bootstrap":               {config.Server{}, fresh, none, caPlan{source: newCA}},
		"restart":                 {config.Server{}, certified, ca, caPlan{source: storedCA}},
		"restart without TLS":     {config.Server{}, clearText, none, caPlan{clearPeers: true}},
		"lost CA":                 {config.Server{}, certified, none, caPlan{err: fs.ErrNotExist}},
		"unreadable CA":           {config.Server{}, certified, storedCertificates{err: fs.ErrPermission}, caPlan{err: fs.ErrPermission}},
		"file":                    {config.Server{AuthorityFile: "f"}, fresh, ca, caPlan{source: fileCA}},
		"restart with a file":     {config.Server{AuthorityFile: "f"}, certified, ca, caPlan{source: storedCA}},
		"join":                    {config.Server{JoinToken: ownToken}, fresh, none, caPlan{source: joinedCA}},
		"join again":              {config.Server{JoinToken: ownToken}, fresh, ca, caPlan{source: storedCA}},
		"join another cluster":    {config.Server{JoinToken: otherToken}, fresh, ca, caPlan{source: joinedCA}},
		"join without a token":    {config.Server{Join: []string{"m"}}, fresh, none, caPlan{err: errJoinNeedsToken}},
		"data of another cluster": {config.Server{JoinToken: otherToken}, certified, ca, caPlan{source: storedCA, ignoredToken: true}},
		"restore":                 {config.Server{JoinToken: ownToken}, restored, none, caPlan{source: newCA}},
		"new witness":             {config.Server{Witness: true, JoinToken: ownToken}, fresh, none, caPlan{source: witnessCertificate}},
		"restart of a witness":    {config.Server{Witness: true}, certified, keyless, caPlan{source: storedCA}},
	} {
		test.settings.PeerTLS = config.TLS{Cluster: true, ByDefault: true}
		got := planCA(&test.settings, test.id, test.stored, now)
		if errors.Is(got.err, test.want.err) {
			got.err = test.want.err
		}
		if got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestCheck_PredictsThatJoiningNeedsAToken(t *testing.T) {
	s := parse(t, filepath.Join(t.TempDir(), "m"), peerPort, "--join=https://127.0.0.1:1")
	if found := (Options{Settings: s}).Check(t.Context()).Start; len(found) != 1 || !errors.Is(found[0], errJoinNeedsToken) {
		t.Errorf("the check finds %q", found)
	}
	if err := tryStart(t, s, nil); !errors.Is(err, errJoinNeedsToken) {
		t.Errorf("the start returns %v", err)
	}
}
