package cluster

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// A Response is an HTTP response with its whole body. If the request has failed, Status is 0 and Body is the error.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// Field returns a field of a JSON body, without quotes.
func (r Response) Field(name string) string {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal([]byte(r.Body), &fields) // any other body has no fields
	return strings.Trim(string(fields[name]), `"`)
}

// Claim returns the path of the claim of a job that was taken from a queue.
func (r Response) Claim(queue string) string {
	return "queues/" + queue + "/claims/" + r.Header.Get("Kvorum-Receipt")
}

// Send sends a request such as "PUT kv?key=/a". A path without a leading slash is below /api/v1/.
func (u User) Send(request, body string) Response { return u.SendContext(u.t.Context(), request, body) }

// SendContext is Send with a context.
func (u User) SendContext(ctx context.Context, request, body string) Response {
	method, path, _ := strings.Cut(request, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/" + path
	}
	q, err := http.NewRequestWithContext(ctx, method, u.Endpoints[0]+path, strings.NewReader(body))
	if err != nil {
		panic(err) // the test has written a malformed request
	}
	maps.Copy(q.Header, u.Header)
	if u.Name != "" {
		q.SetBasicAuth(u.Name, Password)
	}
	r, err := u.c.HTTP.Do(q)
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

// Later sends a request without a body, and returns before its response.
func (u User) Later(request string) <-chan Response {
	result := make(chan Response, 1)
	go func() { result <- u.Send(request, "") }()
	return result
}

// Want sends a request, and requires a status and a body that contains a text. Unless the path begins with a slash,
// docs/openapi.yaml must describe the response.
func (u User) Want(request, body string, status int, text string) Response {
	u.t.Helper()
	return u.Match(request, body, status, regexp.QuoteMeta(text))
}

// Match is Want with a regular expression.
func (u User) Match(request, body string, status int, pattern string) Response {
	u.t.Helper()
	r := u.Send(request, body)
	if r.Status != status || !regexp.MustCompile(pattern).MatchString(r.Body) {
		u.t.Fatalf("%s %.80s: %d %.2000s; want %d with %s", request, body, r.Status, r.Body, status, pattern)
	}
	checkDescribed(u.t, request, r)
	return r
}

// Await repeats a request until the body of its response contains a text.
func (u User) Await(request, text string) {
	u.t.Helper()
	u.AwaitMatch(request, regexp.QuoteMeta(text))
}

// AwaitMatch is Await with a regular expression.
func (u User) AwaitMatch(request, pattern string) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), timeout)
	defer cancel()
	for wanted := regexp.MustCompile(pattern); ; {
		r := u.Send(request, "")
		if r.Status != 0 && wanted.MatchString(r.Body) {
			return
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			u.t.Fatalf("%s: %d %.2000s; want %s", request, r.Status, r.Body, pattern)
		}
	}
}

// Revision returns the revision of the store.
func (u User) Revision() string {
	u.t.Helper()
	return u.Want("GET folder?prefix=none", "", http.StatusOK, "").Header.Get("Kvorum-Revision")
}
