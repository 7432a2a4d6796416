package gateway

import (
	"context"
	"net/http"

	"google.golang.org/grpc"
)

// Admit waits until there is memory for the response to a unary call, which takes several
// times its size as JSON. done is called when the JSON is complete, before the client reads
// it.
type Admit func(ctx context.Context, request any) (done func(), err error)

// admitted calls admit before each unary call.
type admitted struct {
	grpc.ClientConnInterface
	admit Admit
}

func (c admitted) Invoke(ctx context.Context, method string, request, response any, o ...grpc.CallOption) (err error) {
	if c.admit != nil {
		if ctx.Value(conversionKey{}).(*conversion).done, err = c.admit(ctx, request); err != nil {
			return err
		}
	}
	return c.ClientConnInterface.Invoke(ctx, method, request, response, o...)
}

// conversion calls done at the first byte of a response: then all of it is JSON.
type conversion struct {
	http.ResponseWriter
	done func() // nil: nothing to release
}

type conversionKey struct{}

func converted(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := &conversion{ResponseWriter: w}
		defer c.finish()
		next.ServeHTTP(c, r.WithContext(context.WithValue(r.Context(), conversionKey{}, c)))
	})
}

func (c *conversion) finish() {
	if c.done != nil {
		c.done()
		c.done = nil
	}
}

func (c *conversion) Write(p []byte) (int, error) {
	c.finish()
	return c.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (c *conversion) Unwrap() http.ResponseWriter { return c.ResponseWriter }
