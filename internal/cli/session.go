package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/coord"
)

// Session is the client of a command, and the connections behind it. Its Timeout is --command-timeout.
type Session struct {
	*cluster.Conn

	Public *client.Client
	Config clientv3.Config

	app     *App
	options options

	acceptsStale atomic.Bool // see Getter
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

// Getter returns Request for the typed GET requests of package apiclient. It reads current data if a member has a quorum.
// Otherwise it gives a notice, and reads what any member has.
func (s *Session) Getter(ctx context.Context) apiclient.Getter {
	return func(path string, query url.Values, into any) (json.RawMessage, error) {
		const attempts = 3 // a balancer may choose another member each time
		current := apiclient.Request{Path: path, Query: query, Header: http.Header{apiclient.CurrentHeader: {"true"}}}
		began := time.Now() // the last request needs most of the command's time
		for i := 0; i < attempts && time.Since(began) < time.Second && !s.acceptsStale.Load(); i++ {
			body, err := s.Request(ctx, current, into)
			if refusal, ok := errors.AsType[*apiclient.Error](err); !ok || !refusal.NotCurrent() {
				return body, err
			}
		}
		if !s.acceptsStale.Swap(true) {
			fmt.Fprintln(s.options.notices, "Warning: no member with a quorum responds, so the result may be outdated.")
		}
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
