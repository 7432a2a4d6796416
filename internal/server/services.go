package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
	"github.com/kvorum/kvorum/internal/transport/web"
)

// services are the servers behind the listeners.
type services struct {
	grpc          *rpc.Server // gRPC, and on the same port all HTTP/2
	grpcListeners []net.Listener

	plain         *web.Server // plain HTTP/1.1 requests of the v2 API
	plainListener net.Listener

	http []*httpServer // HTTP/1.1, and HTTP/2 on ports without gRPC

	gateway interface{ Close() error } // the connection of the JSON gateway to grpc
}

// newServices connects the API to the listeners.
func (s *Server) newServices() (*services, error) {
	a, l := s.api, s.listeners
	conn, err := router.ConnectLanes(s.Pipe)
	if err != nil {
		return nil, err
	}
	handler, plain, err := a.HTTP(conn)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	options := rpcOptions(s.Settings, a.MessageBytesMax(), s.metrics)
	if l.http == nil {
		options.HTTP = l.web.Handler(handler)
	} else {
		l.clients.Others().Close()
	}
	grpc := rpc.New(options)
	a.Register(grpc)
	conn.CallDirectly(grpc)
	v := &services{grpc: grpc, grpcListeners: []net.Listener{l.clients.Matching(), s.Pipe}, gateway: conn, http: []*httpServer{s.peerHTTP}}

	l.started.Store(true)
	s.httpPort.handOver(handler)
	var port net.Listener = s.httpPort
	if plain != nil {
		rest := listen.NewHandover(port.Addr())
		v.plain = web.New(web.Options{Handler: plain, AllowsHost: l.web.Access.AllowsHost, Handover: rest.Add})
		v.plainListener, port = port, rest
	}
	v.http = append(v.http, s.httpPort.server, serveHTTP(l.web.Server(handler), port))
	if l.metrics != nil {
		monitoring := a.Monitoring()
		s.metricsPort.handOver(monitoring)
		v.http = append(v.http, s.metricsPort.server, serveHTTP(l.web.Server(monitoring), s.metricsPort))
	}
	return v, nil
}

// serve starts the servers. Their failures end the group.
func (v *services) serve(g *errgroup.Group) {
	for _, l := range v.grpcListeners {
		g.Go(func() error {
			if err := v.grpc.Serve(l); !errors.Is(err, rpc.ErrStopped) { // ErrStopped only means that shutdown began before Serve
				return err
			}
			return nil
		})
	}
	if v.plain != nil {
		g.Go(func() error {
			if err := v.plain.Serve(v.plainListener); err != nil {
				return fmt.Errorf("serve plain HTTP: %w", err)
			}
			return nil
		})
	}
	for _, h := range v.http {
		g.Go(h.wait)
	}
}

// drain accepts no new calls, and waits for those in progress as package listen describes. It returns false if it has
// canceled any. writing covers the writes of all APIs.
func (v *services) drain(timeout time.Duration, writing, hasLeader func() bool) bool {
	busy := func() bool {
		led := hasLeader() // otherwise a call that still waits is better off at another member
		return writing() || v.grpc.HasCall(func(method string, responding bool) bool {
			return listen.EndsByItself(method) && (led || responding)
		})
	}
	return listen.Drain(timeout, busy, func(ctx context.Context) {
		defer context.AfterFunc(ctx, v.grpc.Stop)()
		var stopping sync.WaitGroup
		stopping.Go(v.grpc.GracefulStop)
		if v.plain != nil {
			v.plain.Shutdown(ctx)
		}
		for _, h := range v.http {
			h.server.Shutdown(ctx)
		}
		stopping.Wait()
	})
}

// stop cancels all calls in progress.
func (v *services) stop() {
	v.grpc.Stop()
	if v.plain != nil {
		v.plain.Close()
	}
	for _, h := range v.http {
		h.stop()
	}
	v.gateway.Close()
}

// httpServer is an http.Server that is running.
type httpServer struct {
	server *http.Server
	ended  chan struct{}
	err    error // set when ended is closed
}

func serveHTTP(server *http.Server, l net.Listener) *httpServer {
	h := &httpServer{server: server, ended: make(chan struct{})}
	go func() {
		defer close(h.ended)
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			h.err = fmt.Errorf("serve HTTP: %w", err)
		}
	}()
	return h
}

func (h *httpServer) wait() error {
	<-h.ended
	return h.err
}

func (h *httpServer) stop() {
	h.server.Close()
	<-h.ended
}
