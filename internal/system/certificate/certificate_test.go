package certificate

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t testing.TB) *Authority {
	a, err := CreateAuthority(t.TempDir(), start)
	must(t, err)
	return a
}

func TestAuthority_Reopens(t *testing.T) {
	a := create(t)
	again, err := OpenAuthority(a.dir)
	must(t, err)
	if !again.cert.Equal(a.cert) || !bytes.Equal(again.Text(), a.Text()) {
		t.Error("another authority was read")
	}
	info, err := os.Stat(a.File())
	must(t, err)
	if info.Mode().Perm() != 0o600 {
		t.Errorf("a file with a key has mode %v", info.Mode())
	}
	if _, err := OpenAuthority(t.TempDir()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing authority: %v", err)
	}
	// A client's certificate must not be taken for an authority.
	cert, key, err := a.IssueClient("alice", start, time.Hour)
	must(t, err)
	for _, text := range [][]byte{nil, a.Certificate(), append(cert, key...), append(a.Certificate(), key...)} {
		if _, err := StoreAuthority(t.TempDir(), text); err == nil {
			t.Errorf("accepted as an authority:\n%s", text)
		}
	}
}

func TestRenewMember_AfterTwoThirds(t *testing.T) {
	a := create(t)
	m := Member{ID: 0xabc, Hosts: []string{"10.0.0.1", "m1.example.com"}, PeerURLs: []string{"https://10.0.0.1:2380"}}
	serial := func(m Member, at time.Time) string {
		t.Helper()
		must(t, a.RenewMember(m, at))
		cert, _, _, err := read(a.MemberFile())
		must(t, err)
		return cert.SerialNumber.String()
	}
	first := serial(m, start)
	if got := serial(m, start.Add(memberValidity*2/3-time.Hour)); got != first {
		t.Error("renewed before two thirds of its life")
	}
	second := serial(m, start.Add(memberValidity*2/3+time.Hour))
	if second == first {
		t.Error("not renewed after two thirds of its life")
	}
	now := start.Add(memberValidity)
	for name, change := range map[string]func(*Member){
		"id":   func(m *Member) { m.ID++ },
		"host": func(m *Member) { m.Hosts = append(m.Hosts, "10.0.0.9") },
		"URL":  func(m *Member) { m.PeerURLs = []string{"https://10.0.0.1:9"} },
	} {
		before := serial(m, now)
		other := m
		change(&other)
		if serial(other, now) == before {
			t.Errorf("not renewed after a change of the %s", name)
		}
	}
	must(t, a.RenewMember(m, now))
	said, err := a.ReadMember()
	must(t, err)
	if said.ID != m.ID || said.PeerURLs[0] != m.PeerURLs[0] {
		t.Errorf("the certificate says %v", said)
	}
}

// A cluster that was bootstrapped with a wrong clock works after its correction, and until then for
// machines whose clocks are right.
func TestAuthority_CreatedWithWrongClock(t *testing.T) {
	now := time.Now() // by which VerifyMember verifies
	for _, tt := range []struct {
		name    string
		ahead   time.Duration
		renewed bool
	}{
		{"two hours ahead", 2 * time.Hour, false},
		{"six days ahead", 6 * 24 * time.Hour, false},
		{"ten years ahead", 10 * 365 * 24 * time.Hour, true},
		{"a year behind", -365 * 24 * time.Hour, true},
		{"at the beginning of Unix time", -time.Duration(now.UnixNano()), true},
	} {
		a, err := CreateAuthority(t.TempDir(), now.Add(tt.ahead))
		must(t, err)
		verify := func() error {
			cert, _, _, err := read(a.MemberFile())
			must(t, err)
			token, err := ParseJoinToken(a.NewJoinToken(now).String())
			must(t, err)
			return token.VerifyMember(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert, a.cert}})
		}
		must(t, a.RenewMember(Member{ID: 1}, now.Add(tt.ahead)))
		if err := verify(); (err != nil) != tt.renewed {
			t.Errorf("%s, before the correction: %v", tt.name, err)
		}
		before, err := os.ReadFile(a.MemberFile())
		must(t, err)
		must(t, a.RenewMember(Member{ID: 1}, now))
		if err := verify(); err != nil {
			t.Errorf("%s, after the correction: %v", tt.name, err)
		}
		if after, err := os.ReadFile(a.MemberFile()); err != nil || bytes.Equal(before, after) == tt.renewed {
			t.Errorf("%s: renewed is not %v, %v", tt.name, tt.renewed, err)
		}
	}
}

// A client's certificate is worthless as a member's.
func TestIssueClient(t *testing.T) {
	a := create(t)
	text, _, err := a.IssueClient("alice", start, time.Hour)
	must(t, err)
	cert, _, err := parse(text)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: start, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Error(err)
	}
	if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: start}); err == nil {
		t.Error("valid for servers")
	}
	if cert.VerifyHostname(MemberName) == nil || MemberID(cert) != 0 || cert.Subject.CommonName != "alice" {
		t.Errorf("the certificate says %v, %v", cert.Subject, cert.URIs)
	}
}

func TestJoinToken(t *testing.T) {
	a, other := create(t), create(t)
	text := a.NewJoinToken(start.Add(time.Hour)).String()
	token, err := ParseJoinToken(" " + text + "\n")
	must(t, err)
	if err := a.Check(token, start); err != nil {
		t.Error(err)
	}
	if err := a.Check(token, start.Add(time.Hour)); err == nil || !strings.Contains(err.Error(), "expired") {
		t.Errorf("after its expiry: %v", err)
	}
	if other.Check(token, start) == nil {
		t.Error("accepted by another cluster")
	}
	late := token
	late.expiry = late.expiry.Add(time.Hour)
	if a.Check(late, start) == nil {
		t.Error("the expiry can be changed")
	}
	for i := range text {
		changed := []byte(text)
		if changed[i] = 'A'; text[i] == 'A' {
			changed[i] = 'Q'
		}
		if token, err := ParseJoinToken(string(changed)); err == nil && a.Check(token, start) == nil {
			t.Errorf("accepted with byte %d changed", i)
		}
	}
}

func FuzzParseJoinToken(f *testing.F) {
	f.Add(create(f).NewJoinToken(start).String())
	f.Add("kvj1_")
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseJoinToken(text)
		if err != nil {
			return
		}
		if again, err := ParseJoinToken(token.String()); err != nil || again != token {
			t.Errorf("%q is %v, then %v, %v", text, token, again, err)
		}
	})
}
