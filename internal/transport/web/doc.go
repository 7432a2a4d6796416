// Package web serves simple HTTP/1.1 requests at a fraction of net/http's cost: small ones,
// for the paths of its Handler, whose headers do not affect the response. If the next request
// of a connection is different, or could be understood in two ways, the connection is passed
// to another server together with the unread request. So everything that makes HTTP/1.1
// difficult remains with net/http.
//
// A connection has one goroutine. While it is idle, or its client waits for an event, that
// goroutine reads, and the connection needs a kilobyte of memory. Events are sent by
// goroutines that exist only for as long as there is something to send.
package web

import (
	"context"
	"net"
)

// Request is a parsed request. Its bytes are valid until it is answered.
type Request struct {
	Method      string // GET, PUT, POST or DELETE
	Path        string // clean, without escapes
	Query       string // unparsed
	ContentType string
	Body        []byte
	From        net.Addr // the client

	host []byte
}

// Handler serves requests.
type Handler interface {
	// Takes reports whether the handler serves a path.
	Takes(path string) bool

	// Answer appends the whole response, including its header. For a long poll it returns
	// a Wait, which continues the response.
	Answer(ctx context.Context, r *Request, out []byte) ([]byte, Wait)
}

// Wait is a response that continues when there are events. Its methods are not called
// concurrently.
type Wait interface {
	// Notify is called once. From then on, f must be called whenever Next may have
	// something to return. f does not block.
	Notify(f func())

	// Next appends a part of what there is to send. If it appends nothing, there is nothing
	// more at present. done means that the response is complete. Next does not block.
	Next(out []byte) (_ []byte, done bool)

	// Close is called at the end, also if the client has disconnected.
	Close()
}

// Options of a Server.
type Options struct {
	Handler Handler

	// AllowsHost reports whether requests on c may be addressed to a host; default: all.
	AllowsHost func(c net.Conn, host string) bool

	// Handover receives connections for another server, with the bytes that were read.
	Handover func(c net.Conn, read []byte)
}
