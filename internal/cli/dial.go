package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// errRefused is returned if all endpoints refuse connections.
var errRefused = errors.New("connection refused")

const (
	attemptTime = 300 * time.Millisecond // timeout for one connection attempt
	noticeTime  = time.Second            // delay before the command reports that it is waiting
)

// connect connects and logs in. It returns errRefused if all endpoints refuse connections for longer than the option
// StartupWait: scripts start a server and call this program without a pause.
// Called as etcdctl, the program leaves the waiting to the client library, as etcd's does.
func (s *Session) connect(ctx context.Context) error {
	if s.app.Called != Etcdctl && !couldConnect(ctx, s.ActiveConnection()) {
		s.wasRefused = true
		if remainRefused(ctx, s.Config.Endpoints, s.options.startupWait, s.options.notices) {
			return errRefused
		}
		s.ActiveConnection().ResetConnectBackoff()
	}
	if s.Config.DialTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.Config.DialTimeout)
		defer cancel()
	}
	return s.LogIn(ctx)
}

// Unreachable returns a failure that names the cause for each endpoint if none can be reached, and otherwise nil. A gRPC call would
// instead wait for a connection until its deadline, and then report only a timeout.
func (s *Session) Unreachable(ctx context.Context) *exit.Failure {
	if couldConnect(ctx, s.ActiveConnection()) {
		return nil
	}
	var hints []string
	for _, endpoint := range s.Config.Endpoints {
		hint, open := Probe(ctx, endpoint, s.Config.TLS, ProbeTimeout)
		if open || ctx.Err() != nil {
			return nil
		}
		hints = append(hints, hint)
	}
	return &exit.Failure{Code: exit.BadConnection, Err: errors.New("no endpoint can be reached"), Hint: strings.Join(hints, "\n")}
}

// TerminalOf returns the command's standard error if that is a terminal, or else a writer that
// discards everything.
func TerminalOf(cmd *cobra.Command) io.Writer {
	if file, ok := cmd.ErrOrStderr().(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		return file
	}
	return io.Discard
}

// couldConnect returns false if the first attempt to connect to each endpoint has failed.
func couldConnect(ctx context.Context, conn *grpc.ClientConn) bool {
	ctx, cancel := context.WithTimeout(ctx, attemptTime)
	defer cancel()
	conn.Connect()
	for {
		switch now := conn.GetState(); {
		case now == connectivity.TransientFailure:
			return false
		case now == connectivity.Ready, !conn.WaitForStateChange(ctx, now):
			return true
		}
	}
}

// remainRefused reports whether all endpoints keep refusing connections for the given duration.
func remainRefused(ctx context.Context, endpoints []string, startupWait time.Duration, notices io.Writer) bool {
	began, noticed := time.Now(), false
	for allRefuse(ctx, endpoints) {
		waited := time.Since(began)
		if waited >= startupWait {
			return true
		}
		if waited > noticeTime && !noticed {
			noticed = true
			fmt.Fprintf(notices, "Waiting for a server at %s, which refuses connections. Use --endpoints to connect to another one.\n", strings.Join(endpoints, ", "))
		}
		time.Sleep(50 * time.Millisecond)
	}
	return false
}

func allRefuse(ctx context.Context, endpoints []string) bool {
	ctx, cancel := context.WithTimeout(ctx, attemptTime)
	defer cancel()
	for _, endpoint := range endpoints {
		network, address, _ := cluster.Target(endpoint)
		conn, err := resolve.NewDialer(ctx).Dial(ctx, resolve.Proxied, network, address, 0)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return false
		}
	}
	return len(endpoints) > 0
}
