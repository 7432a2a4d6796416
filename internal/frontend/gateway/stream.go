package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// The body of a watch or a keep-alive is a sequence of requests, and the first response is sent before the last request
// is read. By default, net/http discards the rest of an HTTP/1.1 body at that moment, and grpc-gateway takes any failed read
// for the end of the requests. This file keeps both from dropping requests in silence.

func streamsRequests(path string) bool { return path == "/v3/watch" || path == "/v3/lease/keepalive" }

// bufferedBytesMax is the size up to which a body is read before the call begins.
const bufferedBytesMax = 64 << 10

// serveStream serves a call with a sequence of requests, each of which may have messageBytesMax.
func serveStream(w http.ResponseWriter, r *http.Request, messageBytesMax int64, services http.Handler) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	body := &streamBody{Reader: r.Body, Closer: r.Body, bytesMax: messageBytesMax, cancel: cancel}
	switch {
	case r.ProtoMajor > 1:
	case r.ContentLength >= 0 && r.ContentLength <= bufferedBytesMax:
		text, err := io.ReadAll(r.Body)
		if err != nil {
			refuse(ctx, nil, nil, w, r, err)
			return
		}
		body.Reader = bytes.NewReader(text)
	default:
		// The call may end before the body does, so the connection cannot carry another request.
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).EnableFullDuplex() // net/http does not discard the body of a closing connection either
	}
	r = r.WithContext(ctx)
	r.Body = body
	services.ServeHTTP(w, r)
}

// streamBody limits the size of each request in a body, and ends the call if one is too large.
type streamBody struct {
	io.Reader
	io.Closer
	bytesMax int64
	cancel   context.CancelCauseFunc

	left int64 // bytes that may still be read for the current request
}

func (b *streamBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		b.cancel(fault.RequestTooLarge)
		return 0, fault.RequestTooLarge
	}
	n, err := b.Reader.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	return n, err
}

// reportsOversize makes a stream fail after a request that was too large. grpc-gateway closes its side of the stream then, so the
// server may end it without an error before the cancellation takes effect.
type reportsOversize struct{ grpc.ClientConnInterface }

func (c reportsOversize) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := c.ClientConnInterface.NewStream(ctx, desc, method, o...)
	if err != nil {
		return nil, err
	}
	return oversizeStream{s, ctx}, nil
}

type oversizeStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (s oversizeStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == io.EOF && errors.Is(context.Cause(s.ctx), fault.RequestTooLarge) {
		return fault.RequestTooLarge
	}
	return err
}

// statusOf returns the status with which a call ends after an error.
func statusOf(ctx context.Context, err error) *status.Status {
	if cause := context.Cause(ctx); errors.Is(cause, fault.RequestTooLarge) {
		err = cause
	}
	return status.Convert(err)
}
