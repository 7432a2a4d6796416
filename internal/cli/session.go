package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/failover"
)

// Session is the connections of a command to one cluster, as one user. They share one endpoint pool and one token,
// log in again when that expires, and reconnect within two seconds after an outage.
type Session struct {
	*clientv3.Client

	Store   coord.Store       // its calls wait for a connection, so give them a deadline
	API     *apiclient.Client // requires a server that serves /api/v1, unlike Client and Store
	Config  clientv3.Config
	Timeout time.Duration // for one request: --command-timeout

	app     *App
	options options
	pool    *failover.Pool
	login   *coord.Login // nil without a password
}

// Close closes the connections.
func (s *Session) Close() {
	s.API.Close()
	s.pool.Close()
	s.Client.Close()
}

// Request sends a request to the HTTP API, with Timeout as its deadline. It decodes the response, and also returns it
// unchanged.
func (s *Session) Request(ctx context.Context, q apiclient.Request, into any) (json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	r, err := s.API.Do(ctx, q)
	if errors.As(err, new(*apiclient.InvalidError)) {
		return nil, exit.BadArgsf("%w", err)
	}
	if err != nil {
		return nil, err
	}
	return bytes.TrimSpace(r.Body), json.Unmarshal(r.Body, into)
}

// Getter returns Request for the typed GET requests of package apiclient.
func (s *Session) Getter(ctx context.Context) apiclient.Getter {
	return func(path string, query url.Values, into any) (json.RawMessage, error) {
		return s.Request(ctx, apiclient.Request{Path: path, Query: query}, into)
	}
}

// Explain is App.Explain according to the options of the session. Connect calls it for the error of its function.
func (s *Session) Explain(ctx context.Context, err error) *exit.Failure {
	f := asFailure(err)
	response, responded := errors.AsType[*apiclient.Error](err)
	switch {
	case f != nil:
	case responded && s.options.exitByStatus && isOwn(response):
		f = &exit.Failure{Code: exitOfStatus(response.Status), Err: err}
	case s.options.lazy && !responded && !coord.Denied(err):
		f = &exit.Failure{Code: exit.Error, Err: libraryError(err)}
	default:
		f = s.app.Explain(ctx, s.Config, err)
	}
	if IsDenial(f.Err) {
		s.addGrants(ctx, f)
	}
	return f
}
