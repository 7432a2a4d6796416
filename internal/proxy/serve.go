package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/frontend/gateway"
	"github.com/kvorum/kvorum/internal/frontend/modules"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/proxy/merge"
	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// serve serves until ctx ends or something fails.
func serve(ctx context.Context, o Options, up *upstream.Upstream, l *listeners, registry *metric.Registry) error {
	ns := namespace.Prefix(o.Namespace)
	memory := memoryLimits(o)
	calls := newMembers(up, memory, o)
	connections := listen.ClientConnections(registry)
	pacer := merge.NewPacer(func() int64 { return int64(connections.Value()) }, up.Budget().Offer)
	watches := merge.NewWatches(merge.WatchOptions{
		Upstream: up.HealthyStreams(), Limit: calls.limit, Pacer: pacer, Namespace: ns, Metrics: registry, Logger: o.Logger,
	})
	defer watches.Close()
	up.BeginRead = watches.BeginRead
	keepAlives := merge.NewKeepAlives(merge.KeepAliveOptions{Upstream: up.HealthyStreams(), Metrics: registry, Logger: o.Logger})
	defer keepAlives.Close()

	var tracer *tracing.Tracer
	if o.Tracing != nil {
		t := *o.Tracing
		t.Metrics, t.Logger = registry, o.Logger
		var err error
		if tracer, err = tracing.New(t); err != nil {
			return err
		}
		defer tracer.Close(traceTimeout)
	}

	pipe := rpc.NewPipe()
	inside, err := router.ConnectLanes(pipe)
	if err != nil {
		return err
	}
	defer inside.Close()
	text := textLimit(calls.limit).Conn(inside)
	// In JSON, bytes are encoded in base64 and numbers as text.
	json, err := gateway.New(text, 2*int64(o.SendBytesMax+frameOverhead), nil)
	if err != nil {
		return err
	}
	shared := listen.NewHTTP(listen.Access{Origins: o.Origins, Hosts: o.Hosts, Own: modules.Paths}, registry)
	coordination := newModules(o, inside, registry)
	api := newHandler(up, registry, tracer.Handler(json), apiHandler(up, text, coordination.Routes(), ns), ns, o.Profiles)

	server := rpc.New(rpc.Options{
		HTTP:                 shared.Handler(api),
		TLS:                  listen.ConnectionState,
		Requested:            listen.Keep,
		ReceiveBytesMax:      o.SendBytesMax + frameOverhead,
		HeldBytesMax:         int(memory.Clients),
		UrgentMethods:        []string{pb.Lease_LeaseKeepAlive_FullMethodName},
		ConcurrentStreamsMax: o.ConcurrentStreamsMax,
		PingIntervalMin:      o.KeepAliveMinTime,
		PingWithoutStream:    true,
		KeepaliveInterval:    o.KeepAliveInterval,
		KeepaliveTimeout:     o.KeepAliveTimeout,
	})
	forwarder := &forwarder{
		up: calls, namespace: ns, watches: watches, keepAlives: keepAlives, metrics: newMetrics(registry, up), tracer: tracer,
		queues: queue.ProxyService{Service: queue.Service{
			Module: coordination.Queues, Identify: router.Identifier(inside), Header: rpc.Header, UrgentFailed: func(error) {},
		}},
	}
	if err := forwarder.register(server); err != nil {
		return err
	}
	registerHealth(server, up, pacer)
	inside.CallDirectly(server)

	g, failed := errgroup.WithContext(context.WithoutCancel(ctx))
	upCtx, stopUpstream := context.WithCancel(failed)
	defer stopUpstream()
	g.Go(func() error { up.Run(upCtx); return nil })
	if o.Clients.TrustedCAFile != "" {
		l.revocations.update(ctx, up.Transport(), l.credentials, o.Logger) // before the first request is served
		g.Go(func() error { l.revocations.follow(upCtx, up.Transport(), l.credentials, o.Logger); return nil })
	}
	modulesCtx, stopModules := context.WithCancel(failed)
	defer stopModules()
	modulesStopped := make(chan struct{})
	g.Go(func() error { coordination.Run(modulesCtx); close(modulesStopped); return nil })
	if l.dns != nil {
		o.Logger.Info("serving DNS", "address", l.dns.Addr())
		g.Go(func() error { return l.dns.Serve(modulesCtx, coordination.Services, registry) })
	}
	g.Go(func() error { return server.Serve(l.clients.Matching()) })
	g.Go(func() error { return server.Serve(pipe) })
	web := shared.Server(api)
	monitors := http.NewServeMux()
	monitoring(monitors, up, registry)
	monitor := shared.Server(monitors)
	serveHTTP := func(server *http.Server, l net.Listener) {
		g.Go(func() error {
			if err := server.Serve(shared.Listener(l)); !errors.Is(err, http.ErrServerClosed) {
				return fmt.Errorf("serve HTTP: %w", err)
			}
			return nil
		})
	}
	serveHTTP(web, l.clients.Others())
	if l.metrics != nil {
		serveHTTP(monitor, l.metrics)
	}
	if o.Listening != nil {
		o.Listening(l.address)
	}
	o.Logger.Info("started gRPC proxy", "address", l.address.String(), "endpoints", o.Endpoints, "namespace", o.Namespace)

	select {
	case <-ctx.Done():
		o.Logger.Info("stopping", "reason", context.Cause(ctx))
	case <-failed.Done():
	}

	stopModules()
	listen.AwaitModules(modulesStopped)

	// Streams would never end by themselves.
	watches.Shutdown()
	keepAlives.Shutdown()
	stopServers(server, web, monitor)
	stopUpstream()
	return g.Wait()
}

// stopServers accepts no new calls, and waits for those in progress as package listen describes.
func stopServers(server *rpc.Server, web ...*http.Server) {
	busy := func() bool {
		return server.HasCall(func(method string, _ bool) bool { return listen.EndsByItself(method) })
	}
	listen.Drain(drainTimeout, busy, func(ctx context.Context) {
		defer context.AfterFunc(ctx, server.Stop)()
		var stopping sync.WaitGroup
		stopping.Go(server.GracefulStop)
		for _, server := range web {
			server.Shutdown(ctx)
		}
		stopping.Wait()
	})
	for _, server := range web {
		server.Close()
	}
}
