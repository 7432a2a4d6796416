// Package tlsfiles makes each new connection of a client use the current contents of its TLS files.
//
// A tls.Config has a callback for the client's certificate, but its CAs are fixed. Verifying servers in VerifyConnection
// instead would not work, because that callback does not learn which IP address was dialed. Each connection therefore
// needs its own tls.Config. A clientv3.Config has no field for their source, so it carries that as an inert dial option,
// which Current and NewClient look for. Code that reads only Config.TLS sees the CAs as they were at first.
package tlsfiles

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/pemfile"
)

// Files names the TLS files of a client. Names may be empty.
type Files struct {
	Cert, Key string
	CA        string // verifies servers, in place of the system's CAs

	// Warn is required. It is called for damaged files, for changes that cannot be applied, and for a certificate that
	// expires soon.
	Warn func(error)
}

type contents struct {
	pair  tls.Certificate
	roots *x509.CertPool // nil: the system's
}

type option struct {
	grpc.EmptyDialOption
	config *tls.Config // the option is void if Config.TLS was replaced
	loader *pemfile.Loader[contents]
	files  Files
}

// Apply reads the files, and adds them to cfg.
func (f Files) Apply(cfg *clientv3.Config) error {
	if f.Cert == "" && f.Key == "" && f.CA == "" {
		return nil
	}
	return f.attach(cfg, []string{f.Cert, f.Key, f.CA}, func(files pemfile.Files) (_ *contents, err error) {
		c := new(contents)
		if c.roots, _, err = files.Pool(f.CA); err != nil {
			return nil, err
		}
		if (f.Cert == "") != (f.Key == "") {
			return nil, errors.New("a certificate and its key must be given together")
		}
		c.pair, err = files.KeyPair(f.Cert, f.Key)
		return c, err
	})
}

// TrustAlso makes cfg trust the system's CAs and those in some files. A file that is missing or invalid keeps the CAs
// that it had before, if any: it may be in the data directory of a member that has been removed.
func TrustAlso(cfg *clientv3.Config, names []string) {
	known := map[string][]*x509.Certificate{}
	parse := func(files pemfile.Files) (*contents, error) {
		roots, err := x509.SystemCertPool()
		if err != nil {
			roots = x509.NewCertPool()
		}
		for name := range files {
			if _, all, err := files.Pool(name); err == nil {
				known[name] = all
			}
			for _, ca := range known[name] {
				roots.AddCert(ca)
			}
		}
		return &contents{roots: roots}, nil
	}
	_ = Files{Warn: func(error) {}}.attach(cfg, names, parse) // fails only if parse does
}

func (f Files) attach(cfg *clientv3.Config, names []string, parse func(pemfile.Files) (*contents, error)) error {
	loader, err := pemfile.Source[contents]{Names: names, Parse: parse, Report: f.Warn}.Load()
	if err != nil {
		return err
	}
	cfg.TLS = cmp.Or(cfg.TLS, new(tls.Config)).Clone()
	cfg.TLS.RootCAs = loader.Last().roots
	if f.Cert != "" {
		cfg.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &loader.Reload().pair, nil
		}
	}
	cfg.DialOptions = append(slices.Clip(cfg.DialOptions), &option{config: cfg.TLS, loader: loader, files: f})
	return nil
}

// IsOption reports whether a dial option is the one in which this package keeps the files of a configuration.
func IsOption(o grpc.DialOption) bool {
	_, is := o.(*option)
	return is
}

// optionOf returns nil if cfg has no files.
func optionOf(cfg clientv3.Config) *option {
	for _, candidate := range cfg.DialOptions {
		if o, ok := candidate.(*option); ok && o.config == cfg.TLS {
			return o
		}
	}
	return nil
}

// HasCertificate reports whether cfg takes its client certificate from a file.
func HasCertificate(cfg clientv3.Config) bool {
	o := optionOf(cfg)
	return o != nil && o.files.Cert != ""
}

// Current returns the TLS configuration for one new connection. Without files, that is cfg.TLS.
func Current(cfg clientv3.Config) *tls.Config {
	if o := optionOf(cfg); o != nil {
		return o.current()
	}
	return cfg.TLS
}

func (o *option) current() *tls.Config {
	config := o.config.Clone()
	config.RootCAs = o.loader.Reload().roots
	return config
}
