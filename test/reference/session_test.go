//go:build process

package reference

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/launch"
)

const (
	// testTimeout is how long a request may keep failing, and how long an effect may take to appear.
	testTimeout = time.Minute

	retryInterval  = 200 * time.Millisecond
	requestTimeout = 5 * time.Second // of one attempt by HTTP, DNS or the Go client
)

// A session runs commands and sends requests as one user, on behalf of one test.
type session struct {
	t   *testing.T
	ctx context.Context // canceled when any test of the deployment has failed

	program   string   // path of kvorum
	variables []string // added to the environment of commands
	endpoints []string // URLs of the members, or of the proxy
	caFile    string   // "" if the endpoints have no TLS
	user      string

	certFile, keyFile string // if set, commands authenticate with them instead of the password

	web      *http.Client // created by the first HTTP request
	requests int          // HTTP requests so far, which selects the next endpoint
}

func passwordOf(user string) string { return "password-of-" + user }

// retry calls try until it succeeds. It fails the test after testTimeout.
func (s *session) retry(what string, try func(context.Context) error) {
	s.t.Helper()
	var failure error // of the last attempt that failed
	began := time.Now()
	succeeded := pause.Until(s.ctx, retryInterval, testTimeout, func() bool {
		ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
		defer cancel()
		err := try(ctx)
		if err != nil && s.ctx.Err() == nil {
			failure = err
		}
		return err == nil
	})
	if took := time.Since(began); took > requestTimeout {
		s.t.Logf("%s: %s has taken %.1f s; the last error is: %v", began.Format(time.TimeOnly), what, took.Seconds(), failure)
	}
	switch {
	case succeeded:
	case s.ctx.Err() != nil:
		s.t.Skip("another part of the test has failed")
	default:
		s.t.Fatalf("%s: still failing after %v: %v", what, testTimeout, failure)
	}
}

func (s *session) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *session) environment() []string {
	credentials := []string{"KVORUM_USER=" + s.user, "KVORUM_PASSWORD=" + passwordOf(s.user)}
	if s.certFile != "" {
		credentials = []string{"KVORUM_CERT=" + s.certFile, "KVORUM_KEY=" + s.keyFile}
	}
	return slices.Concat(os.Environ(), s.variables, credentials, []string{
		"KVORUM_ENDPOINTS=" + strings.Join(s.endpoints, ","), "KVORUM_CACERT=" + s.caFile,
	})
}

// try runs a command once, and returns its standard output. The line has no quotes, and omits "kvorum".
func (s *session) try(line string) (string, error) {
	ctx, cancel := context.WithTimeout(s.ctx, testTimeout)
	defer cancel()
	var problems strings.Builder
	cmd := exec.CommandContext(ctx, s.program, strings.Fields(line)...)
	cmd.Env, cmd.Stderr = s.environment(), &problems
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s%s", err, out, &problems)
	}
	return string(out), err
}

// alreadyDone matches the errors of a command whose earlier attempt has timed out, but taken effect.
var alreadyDone = regexp.MustCompile(`name already exists|required revision has been compacted`)

// run repeats a command until it succeeds, and returns its standard output.
func (s *session) run(format string, args ...any) (out string) {
	s.t.Helper()
	line := fmt.Sprintf(format, args...)
	repeated := false
	s.retry("kvorum "+line, func(context.Context) (err error) {
		out, err = s.try(line)
		if err != nil && repeated && alreadyDone.MatchString(err.Error()) {
			return nil
		}
		repeated = true
		return err
	})
	return out
}

// start starts a command that runs until the end of the test. The further arguments may contain spaces.
func (s *session) start(line string, further ...string) *launch.Child {
	s.t.Helper()
	cmd := exec.Command(s.program, append(strings.Fields(line), further...)...)
	cmd.Env = s.environment()
	return launch.Start(s.t, cmd)
}

// mustRun fails the test if one of the processes has exited.
func (s *session) mustRun(processes ...*launch.Child) {
	s.t.Helper()
	for _, p := range processes {
		if !p.Running() {
			s.t.Fatalf("%q has ended: %v", p.Args[1:], p.ProcessState)
		}
	}
}

// awaitLine waits until a process has printed a line that begins with a prefix, and returns the rest of that line.
func (s *session) awaitLine(p *launch.Child, prefix string) (rest string) {
	s.t.Helper()
	s.retry(fmt.Sprintf("the output of %q", p.Args[1:]), func(context.Context) error {
		found := linesAfter(p.Log.String(), prefix)
		if len(found) == 0 {
			s.mustRun(p)
			return fmt.Errorf("no line begins with %q", prefix)
		}
		rest = found[0]
		return nil
	})
	return rest
}

// linesAfter returns the rest of each complete line that begins with a prefix.
func linesAfter(text, prefix string) (found []string) {
	for line := range strings.Lines(text) {
		rest, matches := strings.CutPrefix(line, prefix)
		rest, complete := strings.CutSuffix(rest, "\n")
		if matches && complete {
			found = append(found, rest)
		}
	}
	return found
}

func (s *session) tlsConfig() *tls.Config {
	s.t.Helper()
	if s.caFile == "" {
		return nil
	}
	ca, err := os.ReadFile(s.caFile)
	s.must(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}

func (s *session) clientConfig() clientv3.Config {
	return clientv3.Config{
		Endpoints: s.endpoints, TLS: s.tlsConfig(), Username: s.user, Password: passwordOf(s.user),
		DialTimeout: requestTimeout, Logger: zap.NewNop(),
	}
}

// connect returns a new instance of etcd's Go client.
func (s *session) connect(options ...grpc.DialOption) (c *clientv3.Client) {
	s.t.Helper()
	config := s.clientConfig()
	config.DialOptions = options
	s.retry("log in", func(context.Context) (err error) {
		c, err = clientv3.New(config)
		return err
	})
	s.t.Cleanup(func() { c.Close() })
	return c
}

// get reads keys with the Go client.
func (s *session) get(c *clientv3.Client, key string, options ...clientv3.OpOption) (r *clientv3.GetResponse) {
	s.t.Helper()
	s.retry("get "+key, func(ctx context.Context) (err error) {
		r, err = c.Get(ctx, key, options...)
		return err
	})
	return r
}

// request sends a request such as "GET services/web" to the next endpoint, and decodes the response into result.
func (s *session) request(ctx context.Context, line string, result any) error {
	method, path, _ := strings.Cut(line, " ")
	_, body, err := s.send(ctx, method, "/api/v1/"+path)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, result)
}

// send sends a request without a body to the next endpoint, and returns a successful response.
func (s *session) send(ctx context.Context, method, path string) (http.Header, []byte, error) {
	if s.web == nil {
		s.web = &http.Client{Transport: &http.Transport{TLSClientConfig: s.tlsConfig()}}
		s.t.Cleanup(s.web.CloseIdleConnections)
	}
	s.requests++
	request, err := http.NewRequestWithContext(ctx, method, s.endpoints[s.requests%len(s.endpoints)]+path, nil)
	if err != nil {
		return nil, nil, err
	}
	request.SetBasicAuth(s.user, passwordOf(s.user))
	response, err := s.web.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, nil, fmt.Errorf("%s: %s: %s", request.URL, response.Status, body)
	}
	return response.Header, body, nil
}
