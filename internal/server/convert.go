package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

var errSwapNeedsPeerFlags = errors.New("the cluster has several members: start this one with the peer URLs and " +
	"certificates that etcd had")

// convertEtcdData converts an etcd member's data directory in place, keeping its member and cluster IDs.
func (s *Server) convertEtcdData(ctx context.Context) error {
	settings := *s.Settings
	settings.DataDir = filepath.Join(settings.DataDir, datadir.Member) // for self-signed certificates
	if err := keepSelfSigned(s.Settings.DataDir, &settings); err != nil {
		return fmt.Errorf("copy the self-signed certificates of etcd: %w", err)
	}
	return etcdimport.Convert(ctx, etcdimport.ConvertOptions{
		Settings: s.Settings, Ready: s.ready, Progress: s.progress, Logger: s.log, ClientSockets: &s.ports.clients,
		Probes: func(probes http.Handler) (func(), error) {
			return s.ports.leave, s.ports.enter(ctx, converting, settings, handlers{probes: probes})
		},
		Listen: func(peers, probes http.Handler) (etcdimport.DialFunc, func(), error) {
			if err := s.ports.enter(ctx, swapping, settings, handlers{probes, peers}); err != nil {
				return nil, nil, err
			}
			return etcdimport.DialFunc(newPeerDialer(&settings, s.ports.early)), s.ports.leave, nil
		},
	})
}

// etcdSelfSigned returns the files that etcd has generated for --auto-tls or --peer-auto-tls.
func etcdSelfSigned(dataDir, port string) (cert, key string) {
	dir := filepath.Join(dataDir, "fixtures", port)
	return filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
}

// keepSelfSigned makes the member use the self-signed certificates of etcd, which clients may have pinned.
func keepSelfSigned(etcdDir string, s *config.Server) error {
	for port, t := range map[string]config.TLS{"client": s.ClientTLS, "peer": s.PeerTLS} {
		if !t.Auto || t.CertFile != "" {
			continue
		}
		certFile, keyFile := etcdSelfSigned(etcdDir, port)
		cert, certErr := os.ReadFile(certFile)
		key, keyErr := os.ReadFile(keyFile)
		err := cmp.Or(certErr, keyErr)
		if err == nil {
			err = certificate.WriteFile(filepath.Join(selfSignedDir(s, port), certificate.SelfSignedName), append(cert, key...))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// reportUnfinishedSwap logs how to continue if this member waits for a quorum, and can still be rolled back.
func (s *Server) reportUnfinishedSwap() {
	id, v := s.dir.Identity, s.member.View()
	rollback := bootstrap.RollbackCommand(s.configured.DataDir, s.Settings.WALDir)
	switch {
	case !id.Converted && !slices.ContainsFunc(datadir.SetAside(s.dir.Path), datadir.HasEtcdData):
	case s.member.BriefFacts().DiskMissing > 0:
		s.log.Warn("this member needs more free space to finish the swap, and continues once it has that",
			"data-dir", s.dir.Path, "missing-bytes", s.member.BriefFacts().DiskMissing)
	case s.hasLeader(): // There is a leader, so this member is only waiting for its snapshot.
		s.progress()
	case v.Index == 0:
		s.log.Warn("the member that has taken over from etcd has not sent its data", "peer-url", id.Source, "remedy",
			fmt.Sprintf("Check the log of that member, or start it. If it is lost, stop this one, run `%s`, and start etcd or kvorum again", rollback))
	default:
		s.log.Warn("this member has replaced etcd, but has no quorum", "remedy", fmt.Sprintf("Start kvorum on the other "+
			"members. If they were rolled back to etcd, stop this one, run `%s`, and start etcd", rollback))
	}
}
