package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A command reads current data or fails, since it may change or judge what it reads. One that only shows data is most
// useful in an outage, so it may accept what any member has, and then warns on standard error. This file has both rules.

// OnlyShows lets Session.Getter read stale data if no member has a quorum.
func OnlyShows(o *options) { o.onlyShows = true }

// quorumWait is how long a command that only shows data looks for a quorum. Its read needs the rest of its time.
const quorumWait = time.Second

var errNotCurrent = errors.New("no member with a quorum responds, so the current data is unknown")

// Getter returns Request for the typed GET requests of package apiclient. It reads current data; see OnlyShows.
func (s *Session) Getter(ctx context.Context) apiclient.Getter {
	return func(path string, query url.Values, into any) (json.RawMessage, error) {
		q := apiclient.Request{Path: path, Query: query}
		if !s.options.onlyShows {
			return s.requestCurrent(ctx, q, into, s.Timeout)
		}
		if !s.warnedOfStale.Load() {
			if body, err := s.requestCurrent(ctx, q, into, min(quorumWait, s.Timeout/2)); !errors.Is(err, errNotCurrent) {
				return body, err
			}
			s.warnOfStale()
		}
		q.Header = http.Header{apiclient.CurrentHeader: {"false"}}
		return s.Request(ctx, q, into)
	}
}

// requestCurrent repeats a refused request for some time: an election may end, or a balancer choose another member.
func (s *Session) requestCurrent(ctx context.Context, q apiclient.Request, into any, wait time.Duration) (json.RawMessage, error) {
	q.Header = http.Header{apiclient.CurrentHeader: {"true"}}
	retrying, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var retry pause.Backoff
	for {
		body, err := s.Request(ctx, q, into)
		if refusal, ok := errors.AsType[*apiclient.Error](err); !ok || !refusal.NotCurrent() {
			return body, err
		}
		if !retry.Wait(retrying) {
			return nil, &exit.Failure{
				Code: exit.Error, Err: errNotCurrent,
				Hint: "This member may be cut off: list the others in --endpoints. 'kvorum doctor' shows which ones respond.",
			}
		}
	}
}

// WarnWithoutQuorum precedes a request of etcd's APIs that a member serves from its own data, and cannot mark as stale.
// Under the name etcdctl it does nothing.
func (s *Session) WarnWithoutQuorum(ctx context.Context) {
	if s.app.Called == Etcdctl {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(2*quorumWait, s.Timeout/2))
	defer cancel()
	// Unlike a read of a key, this needs no permission.
	_, err := pb.NewClusterClient(s.Store.Conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	if failover.Transient(err) && !failover.Misdirected(err) {
		s.warnOfStale()
	}
}

func (s *Session) warnOfStale() {
	if !s.warnedOfStale.Swap(true) {
		fmt.Fprintln(s.options.warnings, "Warning: no member with a quorum responds, so the result may be outdated.")
	}
}
