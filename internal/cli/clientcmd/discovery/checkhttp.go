package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// ParseHeaders parses texts of the form "Name: value". Its errors omit the values, which may be secrets.
func ParseHeaders(texts []string) (http.Header, error) {
	header := http.Header{}
	for _, text := range texts {
		name, value, ok := strings.Cut(text, ":")
		if !ok || !httpguts.ValidHeaderFieldName(name) {
			return nil, errors.New(`expected "NAME: VALUE"`)
		}
		value = strings.TrimSpace(value)
		invalidHost := strings.EqualFold(name, "Host") && (value == "" || !httpguts.ValidHostHeader(value))
		if !httpguts.ValidHeaderFieldValue(value) || invalidHost {
			return nil, fmt.Errorf("the value of %s is not valid", name)
		}
		header.Add(name, value)
	}
	return header, nil
}

const redirectsMax = 10

// An httpCheck passes for a status below 400. It follows redirects on the same host. A redirect to another host
// passes, because following it would test another server and send it the headers.
type httpCheck struct {
	CheckOptions
	url    *url.URL
	warned sync.Once
}

func (c *httpCheck) run(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url.String(), nil)
	if err != nil {
		return err
	}
	request.Host = c.Header.Get("Host")
	request.Header.Set("User-Agent", "kvorum-check")
	maps.Copy(request.Header, c.Header)
	transport := resolve.NewTransport(nil, c.tlsConfig())
	transport.DisableKeepAlives = true
	client := http.Client{Transport: transport, CheckRedirect: c.redirect}
	defer client.CloseIdleConnections() // also ends a dial or handshake, which would outlast ctx
	response, err := client.Do(request)
	if err != nil {
		return cause(err)
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode < http.StatusBadRequest:
		// Some servers log an error if a client disconnects without reading.
		_, _ = io.CopyN(io.Discard, response.Body, 1<<20)
		return nil
	case response.Request.Response != nil:
		return fmt.Errorf("status %d after a redirect to %s", response.StatusCode, response.Request.URL.EscapedPath())
	}
	return fmt.Errorf("status %d", response.StatusCode)
}

// redirect prepares the request that follows a redirect. A server that was addressed with a Host header uses that
// name in its redirects, which must still reach this instance.
func (c *httpCheck) redirect(next *http.Request, via []*http.Request) error {
	virtual := &url.URL{Host: c.Header.Get("Host")}
	switch to := next.URL; {
	case !c.Redirects:
		return http.ErrUseLastResponse
	case len(via) > redirectsMax:
		return fmt.Errorf("more than %d redirects", redirectsMax)
	case strings.EqualFold(to.Hostname(), c.url.Hostname()):
		next.Host = virtual.Host
	case to.Scheme == c.url.Scheme && strings.EqualFold(to.Host, virtual.Host):
		next.Host, to.Host = to.Host, c.url.Host
	case strings.EqualFold(to.Hostname(), virtual.Hostname()):
		next.Host, to.Host = to.Host, net.JoinHostPort(c.url.Hostname(), cmp.Or(to.Port(), defaultPorts[to.Scheme]))
	default:
		c.warned.Do(func() {
			c.Warn(fmt.Sprintf("%s redirects to another host, %s; the check passes without following it",
				nameOf(c.url), to.Host))
		})
		return http.ErrUseLastResponse
	}
	maps.Copy(next.Header, c.Header) // the client omits credentials if the name of the host differs
	return nil
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}
