package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/server/bootstrap"
	"github.com/kvorum/kvorum/server/etcdimport"
)

// The checks in this file find mistakes in the settings without changing a file.

var discardLog = slog.New(slog.DiscardHandler)

// checkFiles loads the certificates that the settings name, and checks that the audit log can be written.
func checkFiles(s *config.Server) error {
	if s.ClientTLS.CertFile != "" && !s.ClientTLS.Cluster {
		if _, err := clientCredentials(s, new(listeners), discardLog); err != nil {
			return err
		}
	}
	if s.PeerTLS.CertFile != "" && !s.PeerTLS.Cluster {
		if _, err := peerCredentials(s, nil, discardLog); err != nil {
			return err
		}
	}
	if _, err := followSource(s, discardLog); err != nil {
		return err
	}
	if s.Audit.Level != "off" && s.Audit.File != "" {
		if err := checkAppendable(s.Audit.File, s.DataDir); err != nil {
			return fmt.Errorf("--audit-log-file: %w", err)
		}
	}
	return nil
}

// checkAppendable returns an error if a file can be neither appended to nor created.
func checkAppendable(name, dataDir string) error {
	info, err := os.Stat(name)
	flags := os.O_RDWR
	switch _, noDataDir := os.Stat(dataDir); {
	case err == nil && !info.Mode().IsRegular() && !info.IsDir(): // Do not open a pipe: closing it would send EOF to its reader.
		return nil
	case err != nil && noDataDir != nil: // The file's directory may be created along with the data directory.
		return nil
	case err != nil:
		flags |= os.O_CREATE | os.O_EXCL
	}
	f, err := os.OpenFile(name, flags, 0o600)
	if errors.Is(err, fs.ErrExist) { // It is a link to a file that will be created.
		return nil
	}
	if err != nil {
		return err
	}
	if flags&os.O_CREATE != 0 {
		defer os.Remove(name)
	}
	return f.Close()
}

// CheckConversion makes the checks of a server that is about to replace etcd with these settings, and changes nothing.
// etcd may be running; ports that are in use are then assumed to be its own.
func CheckConversion(
	ctx context.Context, settings *config.Server, progress func(step string, done, total int64),
) (c etcdimport.Checked, err error) {
	s, metrics := *settings, new(metric.Registry)
	s.ConvertEtcdData = true
	_, apiErr := apiOptions(&s, metrics, discardLog)
	_, backupErr := newArchiver(&s, metrics, discardLog)
	_, dirErr := bootstrap.Inspect(&s, discardLog)
	if err := cmp.Or(apiErr, backupErr, dirErr, checkFiles(&s)); err != nil {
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
	var p ports
	defer p.close()
	errs := slices.DeleteFunc(p.reserve(ctx, &s), func(err error) bool {
		return c.Running && errors.Is(err, syscall.EADDRINUSE)
	})
	return c, cmp.Or(errs...)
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
