package archive

import (
	"context"
	"io"
	"net/http"
	"time"
)

// operation is the context of one S3 operation, which may need several requests. If a request makes no progress, the
// context is canceled with errStalled, which also prevents retries.
type operation struct {
	context.Context
	end context.CancelCauseFunc
}

type operationKey struct{}

func beginOperation(ctx context.Context) operation {
	ctx, end := context.WithCancelCause(ctx)
	o := operation{end: end}
	o.Context = context.WithValue(ctx, operationKey{}, end)
	return o
}

// finish ends the operation, and returns its error.
func (o operation) finish(err error) error {
	if err != nil && context.Cause(o) == errStalled {
		err = errStalled
	}
	o.end(nil)
	return err
}

// completeTimeout is how long a server may take to complete a multipart upload. Some send nothing until they finish.
const completeTimeout = 5 * time.Minute

// timeoutTransport ends operations whose requests make no progress.
type timeoutTransport struct {
	http.RoundTripper
	stallTimeout *time.Duration
}

func (t timeoutTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	end, ok := r.Context().Value(operationKey{}).(context.CancelCauseFunc)
	if !ok {
		return t.RoundTripper.RoundTrip(r)
	}
	stallTimeout := *t.stallTimeout
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
		stallTimeout = max(stallTimeout, completeTimeout)
	}
	stalled := time.AfterFunc(stallTimeout, func() { end(errStalled) })
	defer stalled.Stop()
	if r.Body != nil && r.Body != http.NoBody {
		r = r.WithContext(r.Context()) // a RoundTripper must not change the request
		r.Body = observedBody{r.Body, func(read func() (int, error)) (int, error) {
			stalled.Reset(stallTimeout)
			return read()
		}}
	}
	response, err := t.RoundTripper.RoundTrip(r)
	if err == nil {
		response.Body = observedBody{response.Body, func(read func() (int, error)) (int, error) {
			stalled := time.AfterFunc(stallTimeout, func() { end(errStalled) })
			defer stalled.Stop()
			return read()
		}}
	}
	return response, err
}

// observedBody passes each Read to a function.
type observedBody struct {
	io.ReadCloser
	observe func(read func() (int, error)) (int, error)
}

func (b observedBody) Read(p []byte) (int, error) {
	return b.observe(func() (int, error) { return b.ReadCloser.Read(p) })
}
