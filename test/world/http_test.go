//go:build process

package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
)

// An httpClient sends a user's requests to one server. Like curl, it opens a connection for each, and repeats none.
type httpClient struct {
	client         http.Client
	server         *machine
	user, password string                 // "": it does not log in
	token          atomic.Pointer[string] // for the JSON gateway
}

func (p *process) newHTTPClient(server *machine, user string) *httpClient {
	c := &httpClient{server: server}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(p.w.Seed%3 == 0) // otherwise HTTP/1.1
	protocols.SetHTTP1(!protocols.UnencryptedHTTP2())
	c.client.Transport = &http.Transport{DialContext: p.dial, Protocols: &protocols, DisableKeepAlives: true}
	if p.w.has(withPasswords) && user != "" {
		c.user, c.password = user, p.w.passwordOf(user)
	}
	return c
}

func (c *httpClient) serverName() string { return c.server.name }

// A statusError is a response with a status of 400 or above.
type statusError struct {
	status int
	body   string
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %s", e.status, e.body) }

func hasStatus(err error, status int) bool {
	var e *statusError
	return errors.As(err, &e) && e.status == status
}

// open sends a request, which is "METHOD PATH". Headers are pairs of a name and a value.
func (c *httpClient) open(ctx context.Context, request, body string, headers ...string) (*http.Response, error) {
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(ctx, method, c.server.url(clientPort)+path, strings.NewReader(body))
	must(err)
	if strings.HasPrefix(body, "{") {
		r.Header.Set("Content-Type", "application/json")
	} else if body != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	if err := c.authorize(r); err != nil {
		return nil, err
	}
	response, err := c.client.Do(r)
	if err != nil || response.StatusCode < 400 {
		return response, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized {
		c.token.Store(nil)
	}
	text, _ := io.ReadAll(response.Body) // the status is the error
	return response, &statusError{response.StatusCode, strings.TrimSpace(string(text))}
}

func (c *httpClient) authorize(r *http.Request) error {
	const login = "/v3/auth/authenticate"
	switch {
	case c.user == "" || r.URL.Path == login:
	case !strings.HasPrefix(r.URL.Path, "/v3/"):
		r.SetBasicAuth(c.user, c.password)
	default:
		token := c.token.Load()
		if token == nil {
			var session struct{ Token string }
			if err := c.callJSON(r.Context(), "POST "+login, fmt.Sprintf(`{"name":%q,"password":%q}`, c.user, c.password), &session); err != nil {
				return err
			}
			token = &session.Token
			c.token.Store(token)
		}
		r.Header.Set("Authorization", *token)
	}
	return nil
}

// A reply is a whole response.
type reply struct {
	http.Header
	status int // 0: there was no response
	body   string
}

// call is open for a response that ends. The reply is complete also after a statusError.
func (c *httpClient) call(ctx context.Context, request, body string, headers ...string) (reply, error) {
	response, err := c.open(ctx, request, body, headers...)
	if response == nil {
		return reply{}, err
	}
	if refused, ok := errors.AsType[*statusError](err); ok {
		return reply{response.Header, refused.status, refused.body}, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return reply{response.Header, response.StatusCode, string(text)}, err
}

func (c *httpClient) callJSON(ctx context.Context, request, body string, result any, headers ...string) error {
	r, err := c.call(ctx, request, body, headers...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(r.body), result)
}
