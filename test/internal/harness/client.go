package harness

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// HTTP sends the requests of all clients. Its timeout is generous, for a busy machine.
var HTTP = &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}

// A Client is one user of a member or proxy.
type Client struct {
	Addr           string      // HOST:PORT; for commands, also several that are separated by commas
	User, Password string      // empty: no login
	Header         http.Header // of each request
}

// A Response is an HTTP response with its whole body. If the request has failed, Status is 0 and Body is the error.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// Send sends a request such as "PUT kv?key=/a". A path without a leading slash is below /api/v1/.
func (c Client) Send(ctx context.Context, request, body string) Response {
	method, path, _ := strings.Cut(request, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/" + path
	}
	q, err := http.NewRequestWithContext(ctx, method, "http://"+c.Addr+path, strings.NewReader(body))
	if err != nil {
		panic(err) // the test has written a malformed request
	}
	maps.Copy(q.Header, c.Header)
	if c.User != "" {
		q.SetBasicAuth(c.User, c.Password)
	}
	r, err := HTTP.Do(q)
	if err != nil {
		return Response{Body: err.Error()}
	}
	defer r.Body.Close()
	received, err := io.ReadAll(r.Body)
	if err != nil {
		return Response{Body: err.Error()}
	}
	return Response{r.StatusCode, r.Header, string(received)}
}

// Command returns a command that runs a program as this client, with timeouts for a busy machine. The first argument is
// the name under which it runs, such as kvorum or etcdctl. Its children inherit the settings, and find the program in $KV.
func (c Client) Command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program)
	cmd.Args = args
	cmd.Env = append(os.Environ(), "KV="+cmd.Path, "KVORUM_ENDPOINTS="+c.Addr,
		"KVORUM_COMMAND_TIMEOUT=1m", "KVORUM_DIAL_TIMEOUT=1m")
	if c.User != "" {
		cmd.Env = append(cmd.Env, "KVORUM_USER="+c.User+":"+c.Password)
	}
	return cmd
}

// Connect returns etcd's Go client without a log, and closes it at the end of the test.
func Connect(t testing.TB, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger = zap.NewNop()
	c, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("close client: %v", err)
		}
	})
	return c
}

// Leads reports whether the member at an endpoint responds, and considers itself the leader.
func Leads(ctx context.Context, c *clientv3.Client, endpoint string) bool {
	s, err := c.Status(ctx, endpoint)
	return err == nil && s.Leader == s.Header.MemberId
}
