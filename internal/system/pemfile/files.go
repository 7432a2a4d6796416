package pemfile

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
)

// File is the contents of a file after Clean, or the error of reading it.
type File struct {
	Text    []byte
	Damaged error // which blocks are left out, and why
	Err     error
}

// Files are files that were read together, by name. The errors of its methods name the file.
type Files map[string]File

// KeyPair returns a certificate with its key. It returns the zero value if certFile is empty.
func (f Files) KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	if certFile == "" {
		return tls.Certificate{}, nil
	}
	if err := cmp.Or(f[certFile].Err, f[keyFile].Err); err != nil {
		return tls.Certificate{}, err
	}
	pair, err := KeyPair(f[certFile].Text, f[keyFile].Text)
	if err == nil {
		return pair, nil
	}
	for _, name := range []string{certFile, keyFile} {
		if damaged := f[name].Damaged; damaged != nil {
			return pair, fmt.Errorf("%s: %w", name, damaged)
		}
	}
	return pair, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
}

// Pool returns the certificates in a file, as a pool and as a list. Both are nil if name is empty.
func (f Files) Pool(name string) (*x509.CertPool, []*x509.Certificate, error) {
	if name == "" || f[name].Err != nil {
		return nil, nil, f[name].Err
	}
	all, err := Certificates(f[name].Text)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", name, cmp.Or(f[name].Damaged, err))
	}
	pool := x509.NewCertPool()
	for _, cert := range all {
		pool.AddCert(cert)
	}
	return pool, all, nil
}
