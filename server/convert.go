package server

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/base/datadir"
	"github.com/kvorum/kvorum/listen"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/server/etcdimport"
)

// swapConnectionsMax limits the connections to the peer and metrics ports while a cluster is swapped.
const swapConnectionsMax = 256

// convertEtcdData replaces the data of etcd in the data directory by that of the same member.
func (s *Server) convertEtcdData(ctx context.Context, dial DialFunc) error {
	return etcdimport.Convert(ctx, etcdimport.ConvertOptions{
		Settings: s.Settings, Ready: s.ready, Logger: s.log,
		Listen: func(peers, metrics http.Handler) (etcdimport.DialFunc, func(), error) {
			return s.listenForSwap(ctx, dial, peers, metrics)
		},
	})
}

// listenForSwap is etcdimport.ConvertOptions.Listen. The ports have the same TLS settings as those of the member.
func (s *Server) listenForSwap(
	ctx context.Context, dial DialFunc, peers, metrics http.Handler,
) (_ etcdimport.DialFunc, _ func(), err error) {
	settings := *s.Settings
	if settings.PeerTLS.Cluster {
		return nil, nil, errors.New("the cluster has several members: start this one with the peer URLs and " +
			"certificates that etcd had")
	}
	settings.DataDir = filepath.Join(settings.DataDir, datadir.Member) // for self-signed certificates
	l := &listeners{dial: dial, foreignCallers: newForeignCallers(&settings, s.log)}
	var servers []*httpServer
	stop := func() {
		for _, h := range servers {
			h.stop()
		}
		l.close()
	}
	defer func() {
		if err != nil {
			stop()
		}
	}()

	unexported := new(metric.Registry) // the member registers the same metrics later
	web := listen.NewHTTP(listen.Access{Origins: settings.CORS, Hosts: settings.HostWhitelist}, unexported)
	options := listen.Options{
		Limit: &listen.Limit{Max: swapConnectionsMax}, KeepAll: true,
		ReusePort: settings.ReusePort, ReuseAddress: settings.ReuseAddress,
	}
	if l.peers, err = listenForPeers(ctx, &settings, l, options.Limit, s.log); err != nil {
		return nil, nil, err
	}
	l.peers.Matching().Close() // of members that have taken over already
	servers = append(servers, serveHTTP(web.Server(peers), web.Listener(l.peers.Others())))
	if len(settings.ListenMetricsURLs) > 0 {
		if options.Credentials, err = clientCredentials(&settings, l, s.log); err != nil {
			return nil, nil, err
		}
		monitoring, err := listen.Listen(ctx, settings.ListenMetricsURLs, options)
		if err != nil {
			return nil, nil, err
		}
		l.metrics = monitoring
		servers = append(servers, serveHTTP(web.Server(metrics), web.Listener(monitoring)))
	}
	return etcdimport.DialFunc(newPeerDialer(&settings, l)), stop, nil
}
