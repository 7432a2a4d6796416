package listen

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"
)

// A client that reads a response slowly, or sends a request slowly, makes the server hold
// its body. So bodyStep of a body must be transferred within bodyTimeout, or within
// bodyTimeoutFull while all bodies together hold more than bodyBytesMax. Otherwise the
// connection is closed; under HTTP/2, the stream is reset.
//
// Bodies of at most bodyStep bytes are not counted, because the limits on connections and streams bound them. Responses
// that share their bytes are counted once.
//
// Package rpc has limits of its own for what it holds. These are for what handlers hold:
// a response is complete in memory before its first byte is written.
const (
	bodyStep        = 64 << 10
	bodyTimeout     = 20 * time.Second
	bodyTimeoutFull = 100 * time.Millisecond
	bodyBytesMax    = 32 << 20
)

var errSlow = errors.New("listen: the client is too slow")

// bodies tracks the large request and response bodies that are being transferred.
type bodies struct {
	sync.Mutex
	held     int // total bytes that the bodies hold in memory
	all      map[*body]struct{}
	writers  map[buffer]int // how many responses share the bytes
	hurrying bool           // hurry is scheduled
}

// A buffer identifies the bytes of a response.
type buffer struct {
	first *byte
	size  int
}

type body struct {
	cut func() // makes current and later reads and writes fail
	out buffer // the bytes of a response; zero for a request

	// Guarded by bodies.
	held  int       // bytes that a request holds; 0 for a response
	moved time.Time // when the current step began
	ended bool
}

// hold accounts for the memory of b, and records that the transfer of its next bodyStep bytes begins. bytes is the
// memory that a request body holds, and 0 for a response.
func (h *HTTP) hold(b *body, bytes int) error {
	s := &h.bodies
	s.Lock()
	defer s.Unlock()
	if b.ended {
		return errSlow
	}
	if s.all == nil {
		s.all, s.writers = map[*body]struct{}{}, map[buffer]int{}
	}
	if _, begun := s.all[b]; !begun {
		if s.writers[b.out]++; s.writers[b.out] == 1 {
			s.held += b.out.size
		}
	}
	s.all[b] = struct{}{}
	s.held += bytes - b.held
	b.held, b.moved = bytes, time.Now()
	if s.held > bodyBytesMax && !s.hurrying {
		s.hurrying = true
		time.AfterFunc(bodyTimeoutFull, h.hurry)
	}
	return nil
}

// hurry ends the bodies of slow clients until the others hold less than bodyBytesMax.
func (h *HTTP) hurry() {
	s := &h.bodies
	s.Lock()
	defer s.Unlock()
	for b := range s.all {
		if s.held > bodyBytesMax && time.Since(b.moved) >= bodyTimeoutFull {
			h.end(b)
			h.metrics.slowBodies.Inc()
			b.cut()
		}
	}
	if s.hurrying = s.held > bodyBytesMax; s.hurrying {
		time.AfterFunc(bodyTimeoutFull, h.hurry)
	}
}

func (h *HTTP) release(b *body) {
	h.bodies.Lock()
	defer h.bodies.Unlock()
	h.end(b)
}

// end removes b. The caller has locked bodies.
func (h *HTTP) end(b *body) {
	s := &h.bodies
	b.ended = true
	if _, begun := s.all[b]; !begun {
		return
	}
	delete(s.all, b)
	s.held -= b.held
	if s.writers[b.out]--; s.writers[b.out] == 0 {
		delete(s.writers, b.out)
		s.held -= b.out.size
	}
}

// write passes p, which must not be empty, to step in chunks of bodyStep bytes. cut aborts the transfer to a slow
// client.
func (h *HTTP) write(p []byte, step func([]byte) (int, error), cut func()) (n int, err error) {
	b := &body{cut: cut, out: buffer{&p[0], len(p)}}
	defer h.release(b)
	for n < len(p) && err == nil {
		if err = h.hold(b, 0); err == nil {
			var moved int
			moved, err = step(p[n:min(n+bodyStep, len(p))])
			n += moved
		}
	}
	return n, err
}

// response is a ResponseWriter that limits the time in which the client has to read.
type response struct {
	http.ResponseWriter
	http    *HTTP
	control *http.ResponseController
	cut     func()
	stream  bool // HTTP/2
}

func (a *response) Write(p []byte) (n int, err error) {
	if len(p) > bodyStep {
		return a.http.write(p, a.Write, a.cut)
	}
	err = a.inTime(func() (err error) {
		n, err = a.ResponseWriter.Write(p)
		return err
	})
	return n, err
}

// FlushError is for http.ResponseController.
func (a *response) FlushError() error { return a.inTime(a.control.Flush) }

// Unwrap is for http.ResponseController, and allows a request to become a WebSocket.
func (a *response) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// inTime limits the time of a step under HTTP/2, where a client can close the window of a
// stream while its connection remains active. Between steps there is no limit.
func (a *response) inTime(step func() error) error {
	if !a.stream {
		return step() // for HTTP/1.1, httpConn.Write sets the deadline
	}
	deadline := time.Now().Add(bodyTimeout)
	a.control.SetWriteDeadline(deadline)
	err := step()
	if err != nil && !time.Now().Before(deadline) {
		a.http.metrics.slowBodies.Inc()
	}
	a.control.SetWriteDeadline(time.Time{})
	return err
}

// requestBody limits the time in which the client has to send a body. Under HTTP/2 there
// is no limit, because a client may continue its request while it reads the response.
type requestBody struct {
	io.ReadCloser
	http    *HTTP
	control *http.ResponseController
	stream  bool // HTTP/2
	body    body
	read    int
	next    int // value of read at which the deadline is extended next
	atEOF   bool
}

func (r *requestBody) Read(p []byte) (int, error) {
	// A proxy's http.Transport reads once more after the last byte, and fails the request on any error but io.EOF. By
	// then the body is released, so hold would reject it, and net/http may have closed it.
	if r.atEOF {
		return 0, io.EOF
	}
	if r.read >= r.next {
		if r.read > 0 {
			if err := r.http.hold(&r.body, r.read+bodyStep); err != nil {
				return 0, err
			}
		}
		r.next = r.read + bodyStep
		r.setDeadline(time.Now().Add(bodyTimeout))
	}
	n, err := r.ReadCloser.Read(p)
	r.read += n
	switch {
	case err == io.EOF:
		r.atEOF = true
		r.http.release(&r.body)    // the client has sent everything
		r.setDeadline(time.Time{}) // net/http continues to read, to notice when the client disconnects
	case errors.Is(err, os.ErrDeadlineExceeded):
		r.http.metrics.slowBodies.Inc()
	}
	return n, err
}

func (r *requestBody) setDeadline(t time.Time) {
	if !r.stream {
		r.control.SetReadDeadline(t)
	}
}
