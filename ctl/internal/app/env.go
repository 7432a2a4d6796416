package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/client/coord"
)

// ToFailure converts the errors of a family. Errors of the store become those that explain knows.
func ToFailure(err error) error {
	var (
		rejected *coord.Error
		response *apiclient.Error
	)
	switch {
	case err == nil, exit.IsFailure(err):
		return err
	case errors.As(err, &rejected):
		return &exit.Failure{Code: exitOfStatus(rejected.Status), Err: err}
	case errors.As(err, &response) && response.Message == "":
		return &exit.Failure{Code: exit.Error, Err: err, Hint: noAPIHint}
	case response != nil && strings.HasPrefix(response.Message, "kvorum: "):
		return &exit.Failure{Code: exitOfStatus(response.Status), Err: err}
	case status.Code(err) == codes.DeadlineExceeded:
		return context.DeadlineExceeded // as the client library reports it
	}
	return rpctypes.Error(err)
}

func exitOfStatus(httpStatus int) exit.Code {
	switch httpStatus {
	case http.StatusBadRequest:
		return exit.BadArgs
	case http.StatusNotFound:
		return exit.NotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return exit.Permission
	}
	return exit.Error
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

func StoreOf(conn grpc.ClientConnInterface) coord.Store {
	return coord.NewStore(conn, grpc.WaitForReady(true))
}

// Env implements cli.Env.
type Env struct{ *App }

func (e Env) Connect(cmd *cobra.Command, do func(context.Context, *cli.Session) error) error {
	cfg, err := e.Config(cmd)
	if err != nil {
		return err
	}
	return e.WithClientOf(cmd, cfg, func(ctx context.Context, c *clientv3.Client) error {
		api := e.APIClient(cfg)
		defer api.Close()
		s := &cli.Session{Client: c, Store: StoreOf(c.ActiveConnection()), API: api, Timeout: e.CommandTimeout}
		return ToFailure(do(ctx, s))
	})
}

func (e Env) Dial(cmd *cobra.Command) (*cli.Session, func(), error) {
	cfg, err := e.Config(cmd)
	if err != nil {
		return nil, nil, err
	}
	anonymous := cfg // with a user, the client library would wait for the login
	anonymous.Username, anonymous.Password = "", ""
	c, err := clientv3.New(anonymous)
	if err != nil {
		return nil, nil, &exit.Failure{Code: exit.BadConnection, Err: err}
	}
	var conn grpc.ClientConnInterface = c.ActiveConnection()
	if cfg.Username != "" {
		conn = coord.WithPassword(StoreOf(conn).Conn, cfg.Username, cfg.Password)
	}
	api := e.APIClient(cfg)
	s := &cli.Session{Store: StoreOf(conn), API: api, Timeout: e.CommandTimeout}
	return s, func() { api.Close(); c.Close() }, nil
}

func (e Env) Print(cmd *cobra.Command, r cli.Result) error {
	if err := FromEnvironment(cmd.Root().PersistentFlags()); err != nil {
		return err
	}
	out := printer.Output{JSON: r.JSON, Simple: func(p *printer.Printer) {
		if r.Text != nil {
			r.Text(p)
			return
		}
		columns := tabwriter.NewWriter(p, 0, 0, 2, ' ', 0)
		fmt.Fprintln(columns, strings.ToUpper(strings.Join(r.Header, "\t")))
		for _, row := range r.Rows {
			fmt.Fprintln(columns, strings.Join(row, "\t"))
		}
		_ = columns.Flush() // the printer keeps the error
	}}
	if r.Header != nil {
		out.Table = func() ([]string, [][]string) { return r.Header, r.Rows }
	}
	return e.App.Print(cmd, out)
}
