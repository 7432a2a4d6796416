package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// StepBytesMax is the size of a transaction that clients can send by default.
const StepBytesMax = 2<<20 - 64<<10

// HTTPRequest is a request to the HTTP APIs of a server.
type HTTPRequest struct {
	Method, Path string
	Query        url.Values
	Header       http.Header
	Body         string
	Answered     *http.Header // receives the header of the response, if not nil
}

// APIClient returns the HTTP client for the endpoints and the user of cfg.
func (a *App) APIClient(cfg clientv3.Config) *apiclient.Client {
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

// SendHTTP sends a request as it is to the first endpoint that can be reached.
func (a *App) SendHTTP(ctx context.Context, cfg clientv3.Config, q HTTPRequest) (status int, body []byte, err error) {
	c := a.APIClient(cfg)
	defer c.Close()
	r, err := c.Send(ctx, apiclient.Request{
		Method: q.Method, Path: q.Path, Query: q.Query, Header: q.Header, Body: []byte(q.Body),
	})
	if errors.As(err, new(*apiclient.InvalidError)) {
		err = exit.BadArgsf("%w", err)
	}
	if q.Answered != nil && r.Header != nil {
		*q.Answered = r.Header
	}
	return r.Status, r.Body, err
}

func IsDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

const noAPIHint = "This command requires a kvorum server that was started without --console=off."

// CallJSON sends a request and decodes the response, which it also returns unchanged. Its errors are those that
// Explain knows.
func CallJSON(ctx context.Context, c *apiclient.Client, q apiclient.Request, into any) (json.RawMessage, error) {
	r, err := c.Do(ctx, q)
	var rejected *apiclient.Error
	switch {
	case err == nil:
		return bytes.TrimSpace(r.Body), json.Unmarshal(r.Body, into)
	case errors.As(err, new(*apiclient.InvalidError)):
		return nil, exit.BadArgsf("%w", err)
	case !errors.As(err, &rejected):
		return nil, err
	case rejected.Message == "":
		return nil, &exit.Failure{Code: exit.Error, Err: err, Hint: noAPIHint}
	}
	return nil, rejected.Unwrap()
}

// CallAPI is WithClient for commands that use the HTTP API. Each call of get has the time limit of a command.
func (a *App) CallAPI(cmd *cobra.Command, do func(ctx context.Context, c *clientv3.Client, get APIGetter) error) error {
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	return a.CallAPIOf(cmd, cfg, do)
}

// CallAPIOf is CallAPI for the cluster of cfg.
func (a *App) CallAPIOf(
	cmd *cobra.Command, cfg clientv3.Config, do func(ctx context.Context, c *clientv3.Client, get APIGetter) error,
) error {
	return a.WithClientOf(cmd, cfg, func(ctx context.Context, c *clientv3.Client) error {
		api := a.APIClient(cfg)
		defer api.Close()
		return do(ctx, c, func(path string, query url.Values, into any) (json.RawMessage, error) {
			ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
			defer cancel()
			return CallJSON(ctx, api, apiclient.Request{Path: path, Query: query}, into)
		})
	})
}

// APIGetter sends the GET requests of a command.
type APIGetter = apiclient.Getter
