// Package apiclient is the client of the HTTP API below /api/v1, and declares the JSON types that the server encodes.
// The client logs in, and fails over between endpoints. The types of locks, queues and services are in their packages,
// and that of the cluster's status is in package health. The tag "doc" describes a field in the OpenAPI description.
package apiclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// Endpoint is the address of a member or proxy.
type Endpoint struct {
	Network, Address string // as for net.Dial
	TLS              bool
}

// Options configures a Client. Endpoints is required.
type Options struct {
	Endpoints   []Endpoint
	TLS         func() *tls.Config // called for each connection; default, or nil result: the system's CAs
	DialTimeout time.Duration      // default: none
	Token       string             // takes precedence over Login
	Login       *kvstore.Login     // default: none
	Pool        *failover.Pool     // has the same endpoints in the same order; default: one without probes
	Dialer      *resolve.Dialer    // default: one for the network of the operating system
}

// Client is safe for concurrent use.
type Client struct {
	options    Options
	transports []atomic.Pointer[http.Transport] // one for each endpoint
}

// New returns a client, which connects with its first request.
func New(o Options) *Client {
	if o.Dialer == nil {
		o.Dialer = resolve.NewDialer(context.Background())
	}
	if o.Pool == nil {
		o.Pool = failover.NewPool(failover.Options{Dialer: o.Dialer}, make([]string, len(o.Endpoints))...)
	}
	if o.TLS == nil {
		o.TLS = func() *tls.Config { return nil }
	}
	c := &Client{options: o, transports: make([]atomic.Pointer[http.Transport], len(o.Endpoints))}
	for i, e := range o.Endpoints {
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
			// A machine may have HTTPS_PROXY for other programs, with a proxy that cannot reach the cluster.
			return o.Dialer.Dial(ctx, resolve.DirectFirst, e.Network, e.Address, o.DialTimeout)
		}
		t := resolve.NewTransport(dial, nil)
		t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			raw, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return resolve.Handshake(ctx, raw, address, cmp.Or(o.TLS(), new(tls.Config)))
		}
		c.transports[i].Store(t)
	}
	return c
}

// Close closes the idle connections.
func (c *Client) Close() {
	for i := range c.transports {
		c.transports[i].Load().CloseIdleConnections()
	}
}

// Reconnect makes later requests use new connections.
func (c *Client) Reconnect() {
	for i := range c.transports {
		resolve.RenewTransport(&c.transports[i])
	}
}

// CurrentHeader says whether a read needs current data. With "true", a member that cannot confirm that responds with
// status 503 within a second. With "false", it responds with the data that it has.
const CurrentHeader = "Kvorum-Current"

// StaleHeader marks a response whose data may be outdated. Its value is their age in seconds.
const StaleHeader = "Kvorum-Stale"

// Request is an HTTP request.
type Request struct {
	Method string // default GET
	Path   string // not escaped; below /api/v1/ unless it begins with a slash
	Query  url.Values
	Header http.Header
	Body   []byte

	Idempotent bool          // may be repeated, like a GET
	Timeout    time.Duration // limits the attempt at each endpoint; default: none
}

// Response is a complete HTTP response.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
	Sent   time.Time // start of the attempt that received this response
}

func (r Response) rejectedByLearner() bool {
	if r.Status < http.StatusBadRequest {
		return false
	}
	var body struct{ Error, Cause string } // the v2 API sets Cause
	_ = json.Unmarshal(r.Body, &body)      // anything else is not from the API
	return cmp.Or(body.Error, body.Cause) == fault.LearnerUnsupported.Text
}

// Error is a response with a status of 400 or more. It wraps the matching error of rpctypes, if there is one.
type Error struct {
	Response
	Path    string
	Message string // empty if the response does not come from the API
	Code    codes.Code
	Grants  []string // the commands that grant the missing permissions, if the server names them
}

func (e *Error) Error() string {
	if e.Message == "" {
		return fmt.Sprintf("the server responds to %s with status %d", e.Path, e.Status)
	}
	return e.Message
}

// NotCurrent reports whether the member has refused a request with CurrentHeader because it may be behind.
func (e *Error) NotCurrent() bool { return e.Message == fault.HandedBack.Text }

// HTTPStatus returns the status, for failover.Transient.
func (e *Error) HTTPStatus() int { return e.Status }

func (e *Error) Unwrap() error {
	if e.Message == "" {
		return nil
	}
	return rpctypes.Error(status.Error(e.Code, e.Message))
}

// Call is Do for a response in JSON.
func Call[T any](ctx context.Context, c *Client, q Request) (result T, err error) {
	r, err := c.Do(ctx, q)
	if err == nil && r.Status != http.StatusNoContent {
		err = json.Unmarshal(r.Body, &result)
	}
	return result, err
}

// expiryDelay separates tokens that expired during a long poll from invalid ones: if the rejection takes longer than
// this, the server had accepted the token at first.
const expiryDelay = time.Second

// Do sends a request as the client's user, and logs in again if the token has expired. A status of 400 or more is
// returned as an *Error.
//
// A token can also expire during a long poll, even a new one. The poll then continues for the rest of its parameter
// "wait".
func (c *Client) Do(ctx context.Context, q Request) (r Response, err error) {
	if !q.Idempotent { // a route makes several calls, so a rejected request may have had an effect
		return c.do(ctx, q)
	}
	err = c.options.Pool.OutlastCutover(ctx, func() error {
		r, err = c.do(ctx, q)
		return err
	})
	return r, err
}

func (c *Client) do(ctx context.Context, q Request) (Response, error) {
	if cmp.Or(q.Method, http.MethodGet) != http.MethodGet {
		if err := c.options.Pool.AdmitWrite(ctx); err != nil {
			return Response{}, err
		}
	}
	header := http.Header{}
	if q.Header != nil {
		header = q.Header.Clone()
	}
	q.Header = header
	for attempt := 1; ; attempt++ {
		token, err := c.Token(ctx, q.Timeout)
		if err != nil {
			return Response{}, err
		}
		if token != "" {
			header.Set("Authorization", token)
		}
		r, err := c.send(ctx, q, true)
		if err != nil {
			return r, err
		}
		if r.Status != http.StatusUnauthorized || c.options.Login == nil {
			return r, rejection(q, r)
		}
		c.options.Login.Forget(token)
		wait, _ := timeparse.ParseDuration(q.Query.Get("wait"))
		if waited := time.Since(r.Sent); wait > 0 && waited > expiryDelay {
			attempt, q.Query = 1, maps.Clone(q.Query)
			q.Query.Set("wait", max(0, wait-waited).String())
		} else if attempt >= kvstore.TokenAttempts {
			return r, rejection(q, r)
		}
	}
}

func rejection(q Request, r Response) error {
	if r.Status < http.StatusBadRequest {
		return nil
	}
	var body kvstore.ErrorBody
	_ = json.Unmarshal(r.Body, &body) // anything else is not from the API
	return &Error{Response: r, Path: q.path(), Message: body.Error, Code: codes.Code(body.Code), Grants: body.Grants}
}

// Token logs in if necessary, and returns the token for requests by other clients. It is empty if none is needed.
// The timeout applies to each endpoint.
func (c *Client) Token(ctx context.Context, timeout time.Duration) (string, error) {
	if c.options.Token != "" || c.options.Login == nil {
		return c.options.Token, nil
	}
	return c.options.Login.Token(ctx, func(ctx context.Context, user, password string) (string, error) {
		return c.authenticate(ctx, Login{Name: user, Password: password}, timeout)
	})
}

// authenticate logs in over HTTP, since a load balancer may not forward gRPC.
func (c *Client) authenticate(ctx context.Context, login Login, timeout time.Duration) (token string, _ error) {
	body, _ := json.Marshal(login)
	q := Request{Method: http.MethodPost, Path: "session", Body: body, Idempotent: true, Timeout: timeout}
	r, err := c.send(ctx, q, true)
	if err == nil && r.Status == http.StatusNotFound { // a proxy in front of etcd has only the JSON gateway's route
		return c.authenticateAtGateway(ctx, q, rejection(q, r))
	}
	if err == nil {
		err = rejection(q, r)
	}
	if e := (*Error)(nil); errors.As(err, &e) && e.Message == rpctypes.ErrAuthFailed.Error() {
		e.Code = codes.InvalidArgument // the code by which rpctypes knows it
	}
	if err != nil {
		return "", err
	}
	for _, cookie := range (&http.Response{Header: r.Header}).Cookies() {
		if strings.Contains(cookie.Name, "kvorum-") { // a load balancer may add others
			token = cookie.Value
		}
	}
	return token, nil
}

// authenticateAtGateway sends a login to the JSON gateway. It returns missing if the server does not have that either.
func (c *Client) authenticateAtGateway(ctx context.Context, q Request, missing error) (token string, _ error) {
	q.Path = "/v3/auth/authenticate"
	r, err := c.send(ctx, q, true)
	if err != nil {
		return "", err
	}
	if e, ok := errors.AsType[*Error](rejection(q, r)); ok && e.Message != "" && e.Status != http.StatusNotFound {
		return "", e
	}
	var response struct{ Token string }
	if json.Unmarshal(r.Body, &response) != nil || response.Token == "" {
		return "", missing
	}
	return response.Token, nil
}

// Send sends a request as it is, and returns the first response, whatever its status. It skips only learners.
func (c *Client) Send(ctx context.Context, q Request) (Response, error) { return c.send(ctx, q, false) }

// send tries each endpoint at most once. With skipUnavailable, it leaves one that responds that it cannot serve.
func (c *Client) send(ctx context.Context, q Request, skipUnavailable bool) (r Response, err error) {
	q.Method = cmp.Or(q.Method, http.MethodGet)
	pool, safety := c.options.Pool, failover.SafetyOf(q.Method, q.Query)
	if q.Idempotent {
		safety = failover.Always
	}
	err = pool.Send(ctx, safety, func(ctx context.Context, e *failover.Endpoint) (err error) {
		r, err = c.sendTo(ctx, slices.Index(pool.Endpoints(), e), q)
		switch {
		case err != nil:
			return err
		case r.rejectedByLearner():
			return failover.ErrLearner
		case r.Status == http.StatusServiceUnavailable && skipUnavailable:
			return rejection(q, r)
		}
		return nil
	})
	if err == failover.ErrLearner {
		return r, nil // no endpoint is left, so the rejection is the response
	}
	if err != nil && !errors.As(err, new(*Error)) {
		err = noResponse{err}
	}
	return r, err
}

// noResponse is the error of a request without a complete response.
type noResponse struct{ error }

func (e noResponse) Unwrap() error { return e.error }
func (noResponse) HTTPStatus() int { return 0 }

func (q Request) path() string {
	if strings.HasPrefix(q.Path, "/") {
		return q.Path
	}
	return kvstore.Prefix + q.Path
}

func (c *Client) sendTo(ctx context.Context, i int, q Request) (Response, error) {
	if q.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, q.Timeout)
		defer cancel()
	}
	e := c.options.Endpoints[i]
	u := url.URL{Scheme: "http", Host: e.Address, Path: q.path(), RawQuery: q.Query.Encode()}
	if e.TLS {
		u.Scheme = "https"
	}
	if e.Network == "unix" {
		u.Host = "localhost"
	}
	request, err := http.NewRequestWithContext(ctx, q.Method, u.String(), bytes.NewReader(q.Body))
	if err != nil {
		return Response{}, &InvalidError{fmt.Errorf("%q: %w", q.Path, err)}
	}
	if q.Header != nil {
		request.Header = q.Header
	}
	sent := time.Now()
	pool := c.options.Pool
	response, err := (&http.Client{Transport: pool.Transport(pool.Endpoints()[i], c.transports[i].Load())}).Do(request)
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return Response{Status: response.StatusCode, Header: response.Header, Body: body, Sent: sent}, err
}

// InvalidError is returned for an endpoint or path that does not form a URL.
type InvalidError struct{ error }
