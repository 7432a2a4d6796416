package listen

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"
)

type chainLink struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func TestFirstExpiry_CoversTheChain(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// issue makes a root if parent is nil, and reuses a key if one is given.
	issue := func(name string, days int, parent *chainLink, key *ecdsa.PrivateKey) *chainLink {
		var err error
		if key == nil {
			key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			check(err)
		}
		link := &chainLink{key: key, cert: &x509.Certificate{
			SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
			NotAfter: now.Add(time.Duration(days) * 24 * time.Hour),
			IsCA:     name != "leaf", BasicConstraintsValid: true,
		}}
		if parent == nil {
			parent = link
		}
		der, err := x509.CreateCertificate(rand.Reader, link.cert, parent.cert, &key.PublicKey, parent.key)
		check(err)
		link.cert, err = x509.ParseCertificate(der)
		check(err)
		return link
	}
	short, long, retired := issue("short", 2, nil, nil), issue("long", 900, nil, nil), issue("retired", -1, nil, nil)
	renewed, intermediate := issue("short", 800, nil, short.key), issue("intermediate", 5, long, nil)
	leaf := func(days int, parent *chainLink) *chainLink { return issue("leaf", days, parent, nil) }
	type chain = []*chainLink
	for name, tt := range map[string]struct {
		server, client, trusted chain
		days                    int
		file                    string
		ca                      bool
	}{
		"leaf":               {chain{leaf(300, long)}, nil, chain{long}, 300, "server", false},
		"no trusted CA":      {chain{leaf(300, short)}, nil, nil, 300, "server", false},
		"root":               {chain{leaf(300, short)}, nil, chain{long, short}, 2, "ca", true},
		"intermediate":       {chain{leaf(300, intermediate), intermediate}, nil, chain{long}, 5, "server", true},
		"retired CA":         {chain{leaf(300, long)}, nil, chain{retired, long}, 300, "server", false},
		"renewed CA":         {chain{leaf(300, short)}, nil, chain{short, renewed}, 300, "server", false},
		"CA of clients only": {chain{leaf(300, long)}, nil, chain{short}, 2, "ca", true},
		"client certificate": {chain{leaf(300, long)}, chain{leaf(7, long)}, chain{long}, 7, "client", false},
	} {
		dir := t.TempDir()
		write := func(name string, links chain) string {
			if links == nil {
				return ""
			}
			var text []byte
			for _, l := range links {
				text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: l.cert.Raw})...)
			}
			if name != "ca" {
				der, err := x509.MarshalECPrivateKey(links[0].key)
				check(err)
				text = append(text, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})...)
			}
			check(os.WriteFile(filepath.Join(dir, name), text, 0o600))
			return filepath.Join(dir, name)
		}
		server, client := write("server", tt.server), write("client", tt.client)
		c, err := TLS{
			CertFile: server, KeyFile: server, ClientCertFile: client, ClientKeyFile: client,
			TrustedCAFile: write("ca", tt.trusted),
		}.Load()
		check(err)
		got := c.FirstExpiry()
		if got.Time.Sub(now) != time.Duration(tt.days)*24*time.Hour ||
			filepath.Base(got.File) != tt.file || got.CA != tt.ca {
			t.Errorf("%s: %+v, want %d days in %s", name, got, tt.days, tt.file)
		}
	}
}
