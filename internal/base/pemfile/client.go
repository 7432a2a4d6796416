package pemfile

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
)

// Client adds the certificates in files to the configuration of a client, which may be nil: with those in caFile it verifies
// servers, instead of with those of the system, and the one in certFile identifies it. Names may be empty. warn is called for
// files of which a part is damaged.
func Client(config *tls.Config, certFile, keyFile, caFile string, warn func(error)) (*tls.Config, error) {
	if certFile == "" && keyFile == "" && caFile == "" {
		return config, nil
	}
	if config == nil {
		config = new(tls.Config)
	}
	config = config.Clone()
	if caFile != "" {
		text, damaged, err := read(caFile)
		if err != nil {
			return nil, err
		}
		all, err := Certificates(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", caFile, cmp.Or(damaged, err))
		}
		if damaged != nil {
			warn(fmt.Errorf("%s is only partly usable: %w", caFile, damaged))
		}
		config.RootCAs = x509.NewCertPool()
		for _, ca := range all {
			config.RootCAs.AddCert(ca)
		}
	}
	if certFile == "" && keyFile == "" {
		return config, nil
	}
	if certFile == "" || keyFile == "" {
		return nil, errors.New("a certificate and its key must be given together")
	}
	load := func() (*tls.Certificate, error) {
		cert, damagedCert, err := read(certFile)
		if err != nil {
			return nil, err
		}
		key, damagedKey, err := read(keyFile)
		if err != nil {
			return nil, err
		}
		pair, err := KeyPair(cert, key)
		switch {
		case err != nil && damagedCert != nil:
			return nil, fmt.Errorf("%s: %w", certFile, damagedCert)
		case err != nil && damagedKey != nil:
			return nil, fmt.Errorf("%s: %w", keyFile, damagedKey)
		case err != nil:
			return nil, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
		}
		return &pair, nil
	}
	if _, err := load(); err != nil {
		return nil, err
	}
	// Commands may run for longer than a certificate is valid.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return load() }
	return config, nil
}

func read(name string) (text []byte, damaged, err error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, nil, err
	}
	text, damaged = Clean(data)
	return text, damaged, nil
}
