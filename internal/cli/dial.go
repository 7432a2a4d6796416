package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"

	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// errRefused is returned if all endpoints refuse connections.
var errRefused = errors.New("connection refused")

const (
	attemptTime = 300 * time.Millisecond // for one attempt to connect
	noticeTime  = time.Second            // until a user is informed that the command waits
)

// dial returns a client that has logged in, or errRefused if all endpoints refuse connections for longer than patience:
// scripts start a server and call this program without a pause. Meanwhile, notices get the reason.
// Called as etcdctl, the program leaves the waiting to the client library, as etcd's does.
func (a *App) dial(ctx context.Context, cfg clientv3.Config, patience time.Duration, notices io.Writer) (*clientv3.Client, error) {
	if a.Called == Etcdctl {
		return clientv3.New(cfg)
	}
	if cfg.Username != "" && remainRefused(ctx, cfg.Endpoints, patience, notices) { // New would wait for the login
		return nil, errRefused
	}
	c, err := clientv3.New(cfg)
	if err != nil || couldConnect(ctx, c.ActiveConnection()) {
		return c, err
	}
	if remainRefused(ctx, cfg.Endpoints, patience, notices) {
		c.Close()
		return nil, errRefused
	}
	c.ActiveConnection().ResetConnectBackoff()
	return c, nil
}

// reconnectQuickly limits gRPC's delay between attempts to connect, which otherwise grows to two minutes.
func (a *App) reconnectQuickly() grpc.DialOption {
	return grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{
			BaseDelay: 250 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second,
		},
		MinConnectTimeout: max(a.DialTimeout, a.CommandTimeout),
	})
}

// apiClient returns the HTTP client for the endpoints and the user of cfg.
func (a *App) apiClient(cfg clientv3.Config) *apiclient.Client {
	o := apiclient.Options{
		TLS: cfg.TLS, DialTimeout: a.DialTimeout, Token: cfg.Token, User: cfg.Username, Password: cfg.Password,
	}
	for _, endpoint := range cfg.Endpoints {
		network, address, secure := Target(endpoint)
		secure = secure || cfg.TLS != nil && !strings.HasPrefix(endpoint, "http://")
		o.Endpoints = append(o.Endpoints, apiclient.Endpoint{Network: network, Address: address, TLS: secure})
	}
	return apiclient.New(o)
}

// IsDialError reports whether an HTTP request has failed because there was no connection.
func IsDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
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

// remainRefused reports whether all endpoints refuse connections, now and until patience is over.
func remainRefused(ctx context.Context, endpoints []string, patience time.Duration, notices io.Writer) bool {
	began, noticed := time.Now(), false
	for allRefuse(ctx, endpoints) {
		waited := time.Since(began)
		if waited >= patience {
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
		network, address, _ := Target(endpoint)
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return false
		}
	}
	return len(endpoints) > 0
}
