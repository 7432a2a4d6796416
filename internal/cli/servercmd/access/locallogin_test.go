package access

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
)

func TestTLSFor_TrustsTheFormerCAOnlyDuringARotation(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, now := t.TempDir(), time.Now()
	former, err := certificate.CreateAuthority(dir, now)
	must(err)
	must(former.RenewMember(certificate.Member{ID: 2, Hosts: []string{"127.0.0.1"}}, now))
	other, err := tls.LoadX509KeyPair(former.MemberFile(), former.MemberFile())
	must(err)
	verify := func() error {
		a, err := certificate.OpenAuthority(dir)
		must(err)
		_, err = other.Leaf.Verify(x509.VerifyOptions{Roots: tlsFor(a, "root").RootCAs})
		return err
	}

	next, err := former.Successor(now)
	must(err)
	_, err = former.Rotate(next)
	must(err)
	if err := verify(); err != nil {
		t.Errorf("a member that lacks the new CA is rejected: %v", err)
	}
	must(certificate.FinishRotation(dir))
	if verify() == nil {
		t.Error("the former CA is still trusted after the rotation")
	}
}
