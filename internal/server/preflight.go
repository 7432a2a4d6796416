package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"filippo.io/age"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

var discardLog = slog.New(slog.DiscardHandler)

// A preparation is the first part of a start, which finds mistakes in the settings without changing a file. The checks before a
// restart and before a conversion run it too.
type preparation struct {
	settings *config.Server
	running  *config.Server // of the member that checks its next start, or nil. Other checks watch its certificates and backups.

	isRehearsal bool // no start follows

	// Set by prepare.
	api        api.Options
	archiver   *archiver.Archiver // nil: no automatic backups
	backupsErr error              // why all backups would fail, which does not stop a server
	start      *bootstrap.Start   // nil after an error of the data directory
}

// prepare returns the result of each step.
func (p *preparation) prepare(metrics *metric.Registry, log *slog.Logger) []error {
	s := p.settings
	var apiErr, backupErr, dirErr, clientErr, peerErr, followErr, logErr error
	if t := s.AuthToken; p.mayRead(t.PrivateKeyFile, t.PublicKeyFile) {
		p.api, apiErr = apiOptions(s, metrics, log)
	}
	if !s.Witness && !p.keeps(func(s *config.Server) any { return s.Backup }) {
		if p.archiver, backupErr = newArchiver(s, metrics, log); p.archiver != nil {
			p.backupsErr = tryEncryption(s.Backup.Recipients)
		}
	}
	if p.start, dirErr = bootstrap.Inspect(s, log); p.hasMisplacedLog() {
		own := filepath.Join(p.start.Dir, datadir.Log)
		logErr = fmt.Errorf("the log of this member is in %s: remove --wal-dir, or move that directory's files to %s while "+
			"the member is stopped", own, s.WALDir)
	}
	if isProvided(s.ClientTLS) && p.checksTLS(clientTLS) {
		_, clientErr = clientCredentials(s, new(listeners), discardLog)
	}
	if isProvided(s.PeerTLS) && p.checksTLS(peerTLS) {
		_, peerErr = peerCredentials(s, nil, discardLog)
	}
	if f := s.Follow; p.mayRead(f.CertFile, f.KeyFile, f.CAFile) {
		_, followErr = followSource(s, discardLog)
	}
	return []error{
		apiErr, backupErr, dirErr, checkNeighbors(s, p.start), logErr, clientErr, peerErr, followErr,
		prefixed("--audit-log-file", checkAuditFile(s)), checkInitialPassword(s, p.start),
	}
}

// keeps reports whether a running member already has a part of the settings.
func (p *preparation) keeps(part func(*config.Server) any) bool {
	return p.running != nil && reflect.DeepEqual(part(p.running), part(p.settings))
}

// mayRead reports whether files may be read now. A rehearsal leaves pipes to the start: it would wait for them, or drain them.
func (p *preparation) mayRead(names ...string) bool {
	return !p.isRehearsal || !slices.ContainsFunc(names, isPipe)
}

// checksTLS reports whether the TLS settings of a port are to be loaded.
func (p *preparation) checksTLS(port func(*config.Server) config.TLS) bool {
	t := port(p.settings)
	return p.mayRead(t.CertFile, t.KeyFile, t.TrustedCAFile, t.CRLFile, t.ClientCertFile, t.ClientKeyFile) &&
		!p.keeps(func(s *config.Server) any { return []any{port(s), s.CipherSuites} })
}

func clientTLS(s *config.Server) config.TLS { return s.ClientTLS }
func peerTLS(s *config.Server) config.TLS   { return s.PeerTLS }

// hasMisplacedLog reports whether --wal-dir was added for a member whose log is in its data directory.
func (p *preparation) hasMisplacedLog() bool {
	return p.start != nil && p.start.HasData() && p.start.Identity.Started && p.settings.WALDir != "" &&
		!datadir.HasLog(p.settings.WALDir) && datadir.HasLog(filepath.Join(p.start.Dir, datadir.Log))
}

// tryEncryption returns an error if age accepts each public key, but not their combination.
func tryEncryption(keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	//lint:ignore SA1019 Users have X25519 recipients, which must keep working.
	recipients, err := age.ParseRecipients(strings.NewReader(strings.Join(keys, "\n")))
	if err == nil {
		_, err = age.Encrypt(io.Discard, recipients...)
	}
	if err != nil {
		return fmt.Errorf("every backup would fail: %w; the keys of --backup-recipients must all be post-quantum keys, or none", err)
	}
	return nil
}

// isPipe reports whether a file can be read only once.
func isPipe(name string) bool {
	info, err := os.Stat(name)
	return (strings.HasPrefix(name, "/dev/") && !strings.HasPrefix(name, "/dev/shm/")) || (err == nil && !info.Mode().IsRegular() && !info.IsDir())
}

func checkAuditFile(s *config.Server) error {
	if s.Audit.Level == "off" || s.Audit.File == "" {
		return nil
	}
	info, err := os.Lstat(s.Audit.File)
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("the audit log must be a regular file, but %s is not", s.Audit.File)
	}
	if _, noDataDir := os.Stat(s.DataDir); err != nil && noDataDir != nil { // Its directory may be created along with the data directory.
		return nil
	}
	return checkAppendable(s.Audit.File, os.O_RDWR)
}

// checkAppendable returns an error if a file can be neither opened with an access mode nor created.
func checkAppendable(name string, mode int) error {
	switch info, err := os.Stat(name); {
	case errors.Is(err, fs.ErrNotExist):
		return checkWritable(filepath.Dir(durable.Resolve(name)), "open", name)
	case err == nil && !info.Mode().IsRegular() && !info.IsDir(): // Do not open a pipe: closing it would send EOF to its reader.
		return nil
	}
	f, err := os.OpenFile(name, mode|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// checkWritable returns the error of an operation that creates a file in a directory.
func checkWritable(dir, operation, name string) error {
	if err := host.MayWrite(dir); err != nil {
		return &fs.PathError{Op: operation, Path: name, Err: err}
	}
	return nil
}

// CheckConversion makes the checks of a server that is about to replace etcd with these settings, and changes nothing.
// etcd may be running; ports that are in use are then assumed to be its own.
func CheckConversion(
	ctx context.Context, settings *config.Server, progress func(step string, done, total int64),
) (c etcdimport.Checked, err error) {
	s := *settings
	s.ConvertEtcdData = true
	r := rehearsal{preparation: preparation{settings: &s}}
	if err := cmp.Or(r.prepare(new(metric.Registry), discardLog)...); err != nil {
		return c, err
	}
	dial, cleanUp, err := checkDialer(s)
	if err != nil {
		return c, err
	}
	defer cleanUp()
	c, err = etcdimport.CheckSwap(ctx, etcdimport.Options{From: s.DataDir, WAL: s.WALDir, Progress: progress}, &s, dial)
	if err != nil {
		return c, err
	}
	for a, err := range r.portErrors(ctx, nil) {
		if !c.Running || !errors.Is(err, syscall.EADDRINUSE) {
			return c, nameFlag(err, a.flag)
		}
	}
	return c, nil
}

// checkDialer returns a dialer for peer URLs that writes nothing to the data directory.
func checkDialer(s config.Server) (_ etcdimport.DialFunc, cleanUp func(), err error) {
	cleanUp = func() {}
	if s.PeerTLS.Cluster {
		return func(context.Context, string) (net.Conn, error) { return nil, errSwapNeedsPeerFlags }, cleanUp, nil
	}
	if s.PeerTLS.Auto {
		if s.DataDir, err = os.MkdirTemp("", "kvorum-check-"); err != nil {
			return nil, nil, err
		}
		cleanUp = func() { os.RemoveAll(s.DataDir) }
	}
	l := &listeners{dial: resolve.Dial}
	if l.peerCredentials, err = peerCredentials(&s, nil, discardLog); err != nil {
		cleanUp()
		return nil, nil, err
	}
	return etcdimport.DialFunc(newPeerDialer(&s, l)), cleanUp, nil
}
