// Package virtual is the harness's backend for virtual time. It runs a whole server within the test's process, in a bubble
// of testing/synctest and on the sockets of package memnet.
package virtual

import (
	"context"
	"log/slog"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// Options configure a server. The functions are optional, and run on its goroutines.
type Options struct {
	Flags   []string
	Sockets *memnet.Process
	Logger  *slog.Logger

	Ready  func()      // called when the server begins to serve
	Failed func(error) // called if it ends before Stop or Kill
}

// A Server is one run of a server.
type Server struct {
	stop          context.CancelCauseFunc
	ready, exited chan struct{}
	err           error // set before exited is closed
}

// Start starts a server, and returns before it serves. The server uses only the values of ctx: the caller must end it with
// Stop or Kill.
func Start(ctx context.Context, o Options) (*Server, error) {
	settings, _, err := config.ParseEmbedded(o.Flags, nil)
	if err != nil {
		return nil, err
	}
	ctx = socket.WithListen(resolve.WithNetwork(ctx, o.Sockets.Dial), o.Sockets.Listen)
	ctx, stop := context.WithCancelCause(context.WithoutCancel(simhook.WithEarlyHold(ctx)))
	s := &Server{stop: stop, ready: make(chan struct{}), exited: make(chan struct{})}
	ready := func() {
		close(s.ready)
		if o.Ready != nil {
			o.Ready()
		}
	}
	go func() {
		defer close(s.exited)
		s.err = server.Run(ctx, server.Options{
			Settings: settings, Logger: o.Logger, Ready: ready, DialPeer: o.Sockets.Dial, NoDiskThread: true,
		})
		if ctx.Err() == nil && o.Failed != nil {
			o.Failed(s.err)
		}
	}()
	return s, nil
}

// AwaitReady waits until the server has begun to serve.
func (s *Server) AwaitReady(ctx context.Context) error {
	select {
	case <-s.ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Exited returns a channel that is closed when the server has ended.
func (s *Server) Exited() <-chan struct{} { return s.exited }

// Stop stops the server gracefully unless it has ended, and returns the error of its run.
func (s *Server) Stop() error {
	s.stop(nil)
	<-s.exited
	return s.err
}

// Kill makes the server end without a graceful shutdown, and returns at once. Unlike a killed process, the server still
// closes its files, and its sockets work until the caller kills them.
func (s *Server) Kill() { s.stop(server.ErrKilled) }
