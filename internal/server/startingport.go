package server

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/transport/listen"
)

// probeGrace is how long a probe waits for a start to complete. Kubernetes gives a probe one second by default.
const probeGrace = 500 * time.Millisecond

// startingPort serves an HTTP port while the member waits to join or opens its data: probes fail with the reason, and
// other requests wait. After handOver, it is the listener of the port's regular server.
type startingPort struct {
	net.Listener
	server *httpServer // serves the connections that arrive before handOver, until they close
	reason func() string

	started chan struct{} // closed by handOver
	stopped chan struct{} // closed by stop
	handler http.Handler  // set before started is closed
	next    chan net.Conn // holds the first connection after handOver; closed when accept returns
}

func newStartingPort(web *listen.HTTP, l net.Listener, reason func() string) *startingPort {
	p := &startingPort{
		Listener: web.Listener(l), reason: reason,
		started: make(chan struct{}), stopped: make(chan struct{}), next: make(chan net.Conn, 1),
	}
	early := listen.NewHandover(l.Addr())
	p.server = serveHTTP(web.Server(p), early)
	go p.accept(early)
	return p
}

func (p *startingPort) accept(early *listen.Handover) {
	defer close(p.next)
	for {
		c, err := p.Listener.Accept()
		if err != nil {
			return
		}
		select {
		case <-p.started:
			p.next <- c
			return
		default:
			early.Add(c, nil)
		}
	}
}

// handOver passes waiting and later requests to h.
func (p *startingPort) handOver(h http.Handler) {
	p.handler = h
	close(p.started)
}

// Accept returns the connections that arrive after handOver.
func (p *startingPort) Accept() (net.Conn, error) {
	if c, ok := <-p.next; ok {
		return c, nil
	}
	return p.Listener.Accept()
}

// stop closes the port and waits for its goroutines. p may be nil.
func (p *startingPort) stop() {
	if p == nil {
		return
	}
	p.Close()
	p.server.stop()
	close(p.stopped)
	for c := range p.next {
		c.Close()
	}
}

func (p *startingPort) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var expired <-chan time.Time
	if probe := firstSegment(r); probe == "health" || probe == "livez" || probe == "readyz" {
		expired = time.After(probeGrace)
	}
	select {
	case <-p.started:
		p.handler.ServeHTTP(w, r)
	case <-r.Context().Done():
	case <-p.stopped: // closing the connection does not end the context of a request whose body is unread
	case <-expired:
		respondStarting(w, r, p.reason())
	}
}

// respondStarting fails a request with the reason why the start is not complete.
func respondStarting(w http.ResponseWriter, r *http.Request, reason string) {
	if firstSegment(r) == "health" {
		quoted, _ := json.Marshal(reason) // strings always encode
		reason = fmt.Sprintf(`{"health":"false","reason":%s}`, quoted)
	}
	http.Error(w, reason, http.StatusServiceUnavailable)
}

func firstSegment(r *http.Request) string {
	segment, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return segment
}

// openStartingPorts serves the HTTP ports until the services exist. recent returns the last lines of the log.
func (s *Server) openStartingPorts(recent func() []json.RawMessage) {
	l, reason := s.listeners, func() string { return startReason(recent()) }
	port := l.http
	if port == nil {
		port = l.clients.Others()
	}
	s.httpPort = newStartingPort(l.web, port, reason)
	if l.metrics != nil {
		s.metricsPort = newStartingPort(l.web, l.metrics, reason)
	}
}

// startReason describes a start by the last line of its log. It omits the details, since probes need no credentials.
func startReason(lines []json.RawMessage) string {
	var last struct{ Msg string }
	if len(lines) == 0 || json.Unmarshal(lines[len(lines)-1], &last) != nil {
		return "starting"
	}
	return "starting: " + last.Msg
}
