package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// Call connects and runs do, with --command-timeout as its time limit. Errors
// get an exit code and a hint.
func (a *App) Call(cmd *cobra.Command, do func(context.Context, *clientv3.Client) error) error {
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	return a.CallWith(cmd, cfg, do)
}

func (a *App) CallWith(cmd *cobra.Command, cfg clientv3.Config, do func(context.Context, *clientv3.Client) error) error {
	return a.WithClientOf(cmd, cfg, func(ctx context.Context, c *clientv3.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		defer cancel()
		return do(ctx, c)
	})
}

// WithClient is call without a time limit.
func (a *App) WithClient(cmd *cobra.Command, do func(context.Context, *clientv3.Client) error) error {
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	return a.WithClientOf(cmd, cfg, do)
}

func (a *App) WithClientOf(cmd *cobra.Command, cfg clientv3.Config, do func(context.Context, *clientv3.Client) error) error {
	c, err := a.NewClient(cmd, cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := do(cmd.Context(), c); err != nil {
		if exit.IsFailure(err) {
			return err
		}
		return a.Explain(cmd.Context(), cfg, err)
	}
	return nil
}

// NewClient returns a client, which has logged in. It logs in again when its token has
// expired.
func (a *App) NewClient(cmd *cobra.Command, cfg clientv3.Config) (*clientv3.Client, error) {
	patience := a.Patience
	if patience == 0 {
		patience = a.CommandTimeout
	}
	notices := TerminalOf(cmd)
	if patience == math.MaxInt64 {
		notices = cmd.ErrOrStderr() // otherwise a wrong address would never show
	}
	c, err := a.Dial(cmd.Context(), cfg, patience, notices)
	if err != nil {
		f := a.Explain(cmd.Context(), cfg, err)
		f.Etcdctl = exit.BadConnection
		if f.Code == exit.Error {
			f.Code = exit.BadConnection
		}
		return nil, f
	}
	return c, nil
}

// errRefused is returned if all endpoints refuse connections.
var errRefused = errors.New("connection refused")

const (
	attemptTime = 300 * time.Millisecond // for one attempt to connect
	noticeTime  = time.Second            // until a user is informed that the command waits
)

// Dial returns a client, or errRefused if all endpoints refuse connections for longer than patience:
// scripts start a server and call this program without a pause. Meanwhile, notices get the reason.
// Called as etcdctl, the program leaves the waiting to the client library, as etcd's does.
func (a *App) Dial(ctx context.Context, cfg clientv3.Config, patience time.Duration, notices io.Writer) (*clientv3.Client, error) {
	if a.Called == cli.Etcdctl {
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
