package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Session is the client of a command, and the connections behind it. Its Timeout is --command-timeout.
type Session struct {
	*cluster.Conn

	Public *client.Client
	Config clientv3.Config

	app     *App
	options options

	wasRefused    bool // the first attempt to connect has failed
	warnedOfStale atomic.Bool
}

// Close closes the client.
func (s *Session) Close() { s.Public.Close() }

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

// Explain is App.Explain according to the options of the session. Connect calls it for the error of its function.
func (s *Session) Explain(ctx context.Context, err error) *exit.Failure {
	f := asFailure(err)
	response, responded := errors.AsType[*apiclient.Error](err)
	switch {
	case f != nil:
	case responded && s.options.exitByStatus && isOwn(response):
		f = &exit.Failure{Code: exitOfStatus(response.Status), Err: err}
		if failover.Misdirected(response) { // a standby responds with 503, but a repetition cannot succeed
			f.Code = exit.BadArgs
		}
	case s.options.lazy && !responded && !kvstore.Denied(err):
		f = &exit.Failure{Code: exit.Error, Err: libraryError(err)}
	default:
		f = s.app.Explain(ctx, s.Config, err)
	}
	if IsDenial(f.Err) {
		s.addGrants(ctx, f)
	}
	return f
}
