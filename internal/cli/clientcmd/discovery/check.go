package discovery

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/feature/services/registrar"
)

// This file probes the health of a service by HTTP, TCP, gRPC or a command.

// Check is one probe. Each run opens a new connection, as a new client of the service would.
type Check struct {
	Name string // without passwords and arguments, because others can read it in the reason for a failure
	Run  func(context.Context) error
}

// CheckOptions apply to the checks of URLs.
type CheckOptions struct {
	Header    http.Header  // headers of HTTP requests, and metadata of gRPC calls
	Insecure  bool         // do not verify certificates
	Redirects bool         // follow redirects on the same host
	Warn      func(string) // required with Redirects
}

// tlsConfig returns a configuration that expects the name in the Host header, if there is one.
func (o CheckOptions) tlsConfig() *tls.Config {
	return &tls.Config{InsecureSkipVerify: o.Insecure, ServerName: (&url.URL{Host: o.Header.Get("Host")}).Hostname()}
}

func nameOf(u *url.URL) string { return u.Scheme + "://" + u.Host + u.Path }

// ParseCheck returns the check for a URL with the scheme http, https, tcp, grpc or grpcs. The path of a gRPC URL is the
// service for grpc.health.v1.
func ParseCheck(text string, o CheckOptions) (Check, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return Check{}, errors.New("expected a URL such as http://127.0.0.1:8000/health or tcp://127.0.0.1:5432")
	}
	c := Check{Name: nameOf(u)}
	switch u.Scheme {
	case "http", "https":
		c.Run = (&httpCheck{CheckOptions: o, url: u}).run
		return c, nil
	case "tcp":
		c = TCPCheck(u.Host)
	case "grpc", "grpcs":
		transport := insecure.NewCredentials()
		if u.Scheme == "grpcs" {
			transport = credentials.NewTLS(&tls.Config{InsecureSkipVerify: o.Insecure})
		}
		c.Run = func(ctx context.Context) error {
			return callHealth(ctx, u.Host, strings.TrimPrefix(u.Path, "/"), o.Header, transport)
		}
	default:
		return Check{}, errors.New("the scheme must be http, https, tcp, grpc or grpcs")
	}
	if u.Port() == "" {
		return Check{}, errors.New("the URL needs a port")
	}
	return c, nil
}

// cause removes the URL and the addresses from an error of a connection.
func cause(err error) error {
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Err
	}
	if u := (*url.Error)(nil); errors.As(err, &u) {
		return u.Err
	}
	return err
}

// TCPCheck returns a check that passes if an address accepts connections.
func TCPCheck(address string) Check {
	return Check{Name: "tcp://" + address, Run: func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return cause(err)
		}
		return conn.Close()
	}}
}

func callHealth(
	ctx context.Context, address, service string, header http.Header, transport credentials.TransportCredentials,
) error {
	pairs := metadata.MD{}
	for name, values := range header {
		pairs.Set(name, values...)
	}
	pairs.Delete("Host")
	ctx = metadata.NewOutgoingContext(ctx, pairs)
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(transport), grpc.WithAuthority(header.Get("Host")), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer conn.Close()
	r, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: service})
	if err != nil {
		return errors.New(status.Convert(err).Message())
	}
	if r.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return fmt.Errorf("status %v", r.Status)
	}
	return nil
}

// CommandCheck returns a check that passes if a shell command exits with 0. The first line of its output becomes part of
// the reason for a failure.
func CommandCheck(guard *child.Guard, command string) Check {
	return Check{Name: "the check command", Run: func(ctx context.Context) error {
		var output head
		p, err := guard.Start(child.Command{Args: []string{"sh", "-c", command}, Stdout: &output, Stderr: &output})
		if err != nil {
			return err
		}
		defer p.Close()
		select {
		case <-p.Done():
		case <-ctx.Done():
		}
		if err := p.Stop(0); err != nil && ctx.Err() != nil {
			return err
		}
		err = p.Wait()
		if line, _, _ := strings.Cut(strings.TrimSpace(string(output)), "\n"); err != nil && line != "" {
			return fmt.Errorf("%w: %s", err, line)
		}
		return err
	}}
}

// head keeps the beginning of what is written to it.
type head []byte

func (h *head) Write(p []byte) (int, error) {
	*h = append(*h, p[:min(len(p), 200-len(*h))]...)
	return len(p), nil
}

// Monitor runs checks repeatedly. All fields are required.
type Monitor struct {
	Checks               []Check
	Interval, Timeout    time.Duration
	FailAfter, PassAfter int // consecutive results that change the verdict
}

// Run runs the checks until ctx ends, and reports each change of their verdict.
func (m Monitor) Run(ctx context.Context, report func(error)) {
	registrar.Checker{Check: m.runAll, Interval: m.Interval, FailAfter: m.FailAfter, PassAfter: m.PassAfter}.Run(ctx, report)
}

// runAll runs the checks concurrently, and returns the error of the first one that fails.
func (m Monitor) runAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	errs := make([]error, len(m.Checks))
	var wg sync.WaitGroup
	for i, c := range m.Checks {
		wg.Go(func() {
			err := c.Run(ctx)
			if deadline, _ := ctx.Deadline(); err != nil && !time.Now().Before(deadline) {
				stuck, ok := errors.AsType[*child.StopError](err)
				if err = fmt.Errorf("timeout after %v", m.Timeout); ok {
					err = fmt.Errorf("%w, and %w", err, stuck)
				}
			}
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.Name, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}
