package rpc

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/credentials"
)

// A request that is not gRPC is a stream whose method is Server.http. It uses the
// same windows, limits and goroutines as a call; only its body is bytes instead of
// messages, and its response ends without a status of gRPC.

// httpMethod returns the method that passes non-gRPC requests to h, or nil if h is nil.
func httpMethod(h http.Handler) *method {
	if h == nil {
		return nil
	}
	return &method{http: h}
}

var errAborted = errors.New("rpc: the HTTP handler has aborted the response")

// runHTTP runs the handler of a request. An error means that the response is
// incomplete: the stream is reset.
func (s *stream) runHTTP() (err error) {
	w := &response{s: s}
	defer func() {
		if p := recover(); p != nil {
			if p != http.ErrAbortHandler {
				log.Printf("rpc: panic serving %s %s: %v\n%s", s.c.peer.Addr, s.path, p, debug.Stack())
			}
			w.body.free()
			err = errAborted
		}
	}()
	r, err := s.request(w)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return w.end()
	}
	s.method.http.ServeHTTP(w, r)
	return w.end()
}

// request returns the request as net/http would.
func (s *stream) request(w *response) (*http.Request, error) {
	r := &http.Request{
		Proto: "HTTP/2.0", ProtoMajor: 2,
		Header:        make(http.Header, len(s.head.fields)),
		RequestURI:    s.path,
		RemoteAddr:    s.c.peer.Addr.String(),
		ContentLength: s.head.contentLength,
		Body:          requestBody{w},
	}
	for _, f := range s.head.fields {
		switch f.Name {
		case ":method":
			r.Method = f.Value
		case ":scheme":
		case ":authority", "host":
			if r.Host == "" || f.Name[0] == ':' {
				r.Host = f.Value
			}
		case "expect":
			w.expectsContinue = strings.EqualFold(f.Value, "100-continue")
		default:
			r.Header.Add(f.Name, f.Value)
		}
	}
	w.isHead = r.Method == http.MethodHead
	s.c.mu.Lock()
	if s.receivedAll && len(s.unread()) == 0 {
		r.Body, r.ContentLength = http.NoBody, 0
	}
	s.c.mu.Unlock()
	if info, secure := s.c.peer.AuthInfo.(credentials.TLSInfo); secure {
		r.TLS = &info.State
	}
	var err error
	r.URL, err = url.ParseRequestURI(s.path)
	return r.WithContext(requestContext{s}), err
}

// requestContext is the context of a request. It does not contain the values of gRPC.
type requestContext struct{ *stream }

func (c requestContext) Value(key any) any {
	if key == http.LocalAddrContextKey {
		return c.c.peer.LocalAddr
	}
	return nil
}

// requestBody is the body of a request. It may be read while the response is written.
type requestBody struct{ w *response }

func (b requestBody) Close() error { return nil }

// Read waits for the client, and widens its window by what is read.
func (b requestBody) Read(p []byte) (int, error) {
	s, c := b.w.s, b.w.s.c
	defer c.flush()
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(s.unread()) == 0 {
		switch {
		case s.closed || s.ending.ended():
			return 0, context.Canceled
		case s.receivedAll:
			return 0, io.EOF
		case b.w.expectsContinue:
			b.w.expectsContinue = false
			if !s.headerSent {
				from := c.out.begin()
				c.out.ready = c.out.encoder.status(c.out.ready, http.StatusContinue)
				c.out.headers(s.id, from, false)
			}
		}
		s.awaitData()
	}
	before := s.bufferedBytes()
	n := copy(p, s.unread())
	if s.at += n; s.at == len(s.received.b) {
		s.dropReceived()
	}
	c.charge(s, s.bufferedBytes()-before)
	c.refill(s)
	return n, nil
}

// pieceBytes is the size of the pieces in which a response is sent.
const pieceBytes = bufferMax

// response is the http.ResponseWriter of a request. The goroutine of the handler
// owns it, except for expectsContinue, which belongs to the one that reads the body.
type response struct {
	s               *stream
	header          http.Header
	isHead          bool
	expectsContinue bool // the client sends the body only after "100 Continue"

	status int         // 0: WriteHeader was not called
	fields http.Header // copy of header, taken by WriteHeader
	body   *buffer     // what was written but not sent; nil: nothing
}

func (w *response) Header() http.Header {
	if w.header == nil {
		w.header = http.Header{}
	}
	return w.header
}

// WriteHeader ignores informational responses.
func (w *response) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status, w.fields = status, w.Header().Clone()
	}
}

// bodyAllowed reports whether a response may have a body.
func (w *response) bodyAllowed() bool {
	return w.status != http.StatusNoContent && w.status != http.StatusNotModified
}

func (w *response) Write(p []byte) (n int, err error) {
	w.WriteHeader(http.StatusOK)
	if !w.bodyAllowed() {
		return 0, http.ErrBodyNotAllowed
	}
	for n < len(p) {
		if w.body == nil {
			w.body = newBuffer()
		}
		piece := p[n:min(len(p), n+pieceBytes-len(w.body.b))]
		w.body.b = append(w.body.b, piece...)
		n += len(piece)
		if len(w.body.b) == pieceBytes {
			if err := w.FlushError(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// Flush is for handlers that do not use http.ResponseController.
func (w *response) Flush() { _ = w.FlushError() }

// FlushError sends what was written, and waits until the client's windows have
// taken it.
func (w *response) FlushError() error {
	w.WriteHeader(http.StatusOK)
	if err := w.send(false); err != nil {
		return err
	}
	w.s.c.flush()
	if w.s.awaitSent() != nil {
		return context.Canceled
	}
	return nil
}

// end sends the rest of the response. It does not wait: the deadline for writes
// stays in force.
func (w *response) end() error {
	w.WriteHeader(http.StatusOK)
	return w.send(true)
}

func (w *response) send(last bool) error {
	s, c := w.s, w.s.c
	body := w.body
	w.body = nil
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.closed || s.ending.ended() {
		body.free()
		return context.Canceled
	}
	if !s.headerSent {
		w.sendHeader(body, last)
	}
	if body == nil || w.isHead {
		body.free()
		return nil
	}
	c.send(s, body.b, body)
	return nil
}

// sendHeader sends the header. Like net/http, it adds the content type and, if the body is
// complete, the content length if the handler has not set them. c.mu is held.
func (w *response) sendHeader(body *buffer, complete bool) {
	s, c := w.s, w.s.c
	s.headerSent = true
	h := w.fields
	if _, set := h["Content-Type"]; !set && body != nil && h.Get("Content-Encoding") == "" {
		h.Set("Content-Type", http.DetectContentType(body.b))
	}
	hasLength := body != nil || !w.isHead
	if complete && w.bodyAllowed() && h.Get("Content-Length") == "" && hasLength {
		length := 0
		if body != nil {
			length = len(body.b)
		}
		h.Set("Content-Length", strconv.Itoa(length))
	}
	if _, set := h["Date"]; !set {
		h.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	}
	from := c.out.begin()
	c.out.ready = c.out.encoder.status(c.out.ready, w.status)
	for name, values := range h {
		for _, value := range values {
			if f := (hpack.HeaderField{Name: strings.ToLower(name), Value: value}); !f.IsPseudo() && wellFormed(f) {
				c.out.ready = c.out.encoder.field(c.out.ready, f.Name, value)
			}
		}
	}
	s.ended = complete && (body == nil || w.isHead)
	c.out.headers(s.id, from, s.ended)
	c.sent()
}

// endHTTP ends a response whose body was sent. c.mu is held.
func (c *conn) endHTTP(s *stream) {
	if !s.ended {
		c.out.ready = appendFrameHeader(c.out.ready, 0, http2.FrameData, http2.FlagDataEndStream, s.id)
		c.sent()
	}
	if !s.receivedAll {
		c.discardRest(s)
	}
	c.closeCall(s)
}

// SetWriteDeadline is for http.ResponseController. The stream is reset when the
// deadline has passed, also after the handler has returned.
func (w *response) SetWriteDeadline(t time.Time) error {
	e := &w.s.ending
	e.Lock()
	defer e.Unlock()
	if e.timer != nil {
		e.timer.Stop()
	}
	switch {
	case e.err != nil || t.IsZero():
	case e.timer == nil:
		e.timer = time.AfterFunc(time.Until(t), w.s.expireWrites)
	default:
		e.timer.Reset(time.Until(t))
	}
	return nil
}

func (s *stream) expireWrites() {
	c := s.c
	c.mu.Lock()
	if !s.closed {
		c.resetCall(s, http2.ErrCodeInternal)
	}
	c.mu.Unlock()
	c.flush()
}
