package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// The check before a restart runs the preparation of a start (preflight.go). The later steps of a start create files or serve
// sockets, so a rehearsal tries each of them without keeping anything. Where such a step has a choice, a pure function makes it
// (planCA, listenAddresses): the start executes the result, and the rehearsal only validates it.
//
// A start does not rehearse: if a rehearsal is wrong, that must not stop a server. TestCheck_PredictsTheStart compares the two for
// each setting.

// Check returns what would go wrong in a start with o.Settings on this machine. It changes nothing, and a member may be running.
func (o Options) Check(ctx context.Context) configerr.Found {
	return rehearsal{preparation: preparation{settings: o.Settings}}.run(ctx)
}

// A rehearsal is one check of the settings.
type rehearsal struct {
	preparation

	// Set only by a running member.
	listening   *config.Server // its settings with the ports that the system has chosen
	authEnabled bool
}

func (r rehearsal) run(ctx context.Context) configerr.Found {
	r.isRehearsal = true
	errs := r.prepare(new(metric.Registry), discardLog)
	errs = append(errs, r.logFiles()...)
	errs = append(errs, r.ports(ctx)...)
	errs = append(errs, r.directories(), r.issuedCredentials(), r.clusterCA(), r.discoveryFiles(), r.rootPassword())
	return configerr.Found{Start: slices.DeleteFunc(errs, func(err error) bool { return err == nil }), Backups: r.backupsErr}
}

// isNew reports whether the start would bootstrap or join a cluster.
func (r rehearsal) isNew() bool { return r.start != nil && r.start.Identity == bootstrap.Identity{} }

func (r rehearsal) logFiles() (errs []error) {
	s := r.settings
	for _, name := range s.Log.Outputs {
		if !logging.IsStream(name) { // It is opened before the data directory is created.
			errs = append(errs, prefixed("--log-outputs", checkAppendable(name, os.O_WRONLY)))
		}
	}
	if _, err := os.Stat(s.DataDir); err != nil && s.Audit.Level != "off" && s.Audit.File != "" && !r.creates(filepath.Dir(s.Audit.File)) {
		errs = append(errs, prefixed("--audit-log-file", checkAppendable(s.Audit.File, os.O_RDWR)))
	}
	return errs
}

// creates reports whether the start creates a directory together with the data directory.
func (r rehearsal) creates(dir string) bool {
	if _, err := os.Stat(dir); err == nil || r.start == nil {
		return false
	}
	wanted, _ := filepath.Abs(dir) // without a working directory, the start fails anyway
	created, _ := filepath.Abs(r.start.Dir)
	return strings.HasPrefix(created+string(filepath.Separator), wanted+string(filepath.Separator))
}

func (r rehearsal) directories() error {
	s := r.settings
	switch {
	case r.start == nil:
		return nil
	case r.start.HasData() && r.start.Identity.Started:
		if dir := logDir(s, &bootstrap.DataDir{Path: r.start.Dir}); !datadir.HasLog(dir) && !r.hasMisplacedLog() {
			return fmt.Errorf("%s does not have the log of this member: check --wal-dir", dir)
		}
		return nil
	case s.WALDir != "":
		if err := checkCreatable(s.WALDir); err != nil {
			return prefixed("--wal-dir", err)
		}
	}
	if !r.isNew() {
		return nil
	}
	return prefixed("--data-dir", checkCreatable(r.start.Dir))
}

// checkCreatable returns an error if a directory can be neither written nor created.
func checkCreatable(name string) error {
	dir := name
	info, err := os.Stat(dir)
	for ; errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir); info, err = os.Stat(dir) {
		dir = filepath.Dir(dir)
	}
	if err == nil && !info.IsDir() {
		err = &fs.PathError{Op: "mkdir", Path: name, Err: syscall.ENOTDIR}
	}
	if err != nil {
		return err
	}
	return checkWritable(dir, "mkdir", name)
}

// issuedCredentials loads the TLS settings of the ports whose certificates the start creates. It creates those in a temporary
// directory.
func (r rehearsal) issuedCredentials() error {
	s := *r.settings
	isWanted := func(t config.TLS, port func(*config.Server) config.TLS) bool {
		hasMore := len(s.CipherSuites) > 0 || t.TrustedCAFile+t.CRLFile+t.ClientCertFile+t.ClientKeyFile != ""
		return hasCertificate(t) && !isProvided(t) && hasMore && r.checksTLS(port)
	}
	client, peer := isWanted(s.ClientTLS, clientTLS), isWanted(s.PeerTLS, peerTLS)
	if !client && !peer {
		return nil
	}
	dir, err := os.MkdirTemp("", "kvorum-check-")
	if err != nil {
		return nil // the start needs no such directory
	}
	defer os.RemoveAll(dir)
	s.DataDir = dir
	l := &listeners{issuer: &issuer{dir: certificate.Dir(dir)}}
	l.issuer.describe(&s, 0)
	if _, err := certificate.CreateAuthority(l.issuer.dir, time.Now()); err != nil {
		return nil // as above
	}
	for _, t := range []*config.TLS{&s.ClientTLS, &s.PeerTLS} {
		if _, err := os.Stat(t.CRLFile); t.Cluster && t.TrustedCAFile == "" && err == nil {
			t.CRLFile = "" // the temporary CA has not signed it
		}
	}
	if client {
		_, err = clientCredentials(&s, l, discardLog)
	}
	if peer && err == nil {
		_, err = peerCredentials(&s, l.issuer, discardLog)
	}
	return err
}

// clusterCA validates the source from which the start would take the CA.
func (r rehearsal) clusterCA() error {
	if r.start == nil {
		return nil
	}
	s := r.settings
	switch plan := planCA(s, r.start.Identity, readCertificates(certificate.Dir(r.start.Dir)), time.Now()); {
	case plan.source == fileCA && r.mayRead(s.AuthorityFile):
		_, err := certificate.ReadAuthority(s.AuthorityFile)
		return prefixed("--authority-file", err)
	case r.start.Action == startup.Rejoin: // the start takes the members and the token from the request to rejoin
		return nil
	case plan.source == joinedCA:
		_, err := certificate.ParseJoinToken(s.JoinToken)
		return prefixed("--join-token", err)
	default:
		return prefixed("certificates of the cluster", plan.err)
	}
}

func (r rehearsal) discoveryFiles() error {
	d := r.settings.Discovery
	if !r.isNew() || d.Token == "" || !r.mayRead(d.CertFile, d.KeyFile, d.CAFile) {
		return nil
	}
	files := tlsfiles.Files{Cert: d.CertFile, Key: d.KeyFile, CA: d.CAFile, Warn: func(error) {}}
	return prefixed("the TLS files for discovery", files.Apply(new(clientv3.Config)))
}

func (r rehearsal) rootPassword() error {
	s := r.settings
	if s.InitialRootPasswordFile == "" || s.Witness || r.authEnabled || isPipe(s.InitialRootPasswordFile) {
		return nil
	}
	_, err := initialRootPassword(s)
	if err != nil && r.listening == nil && !r.isNew() {
		err = fmt.Errorf("unless authentication is already enabled: %w", err)
	}
	return err
}

// prefixed returns nil for nil.
func prefixed(subject string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", subject, err)
}
