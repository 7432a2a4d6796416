package dnsserver

import (
	"bufio"
	"container/list"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/transport/socket"
)

const (
	connectionsMax = 500
	queryBytesMax  = 4096
	idleTimeout    = 5 * time.Second // limits the wait for the next query, and for the client to read a response
)

// streams is the TCP connections of a server. Resolvers keep theirs open, so at the limit a new connection replaces
// the one that has been idle longest; its client reconnects when it needs to (RFC 7766, 6.2.3 and 6.2.4).
type streams struct {
	limit int

	mu   sync.Mutex
	open list.List // net.Conn values, most recently used first
}

// serve accepts connections until the listener is closed, and waits for them. They are closed when ctx ends.
func (s *streams) serve(ctx context.Context, l net.Listener, h *handler) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		conn, err := socket.Accept(ctx, l, func(error) {})
		if err != nil {
			return
		}
		e := s.add(conn)
		wg.Go(func() {
			defer s.remove(e)
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			s.serveConn(conn, e, h)
		})
	}
}

func (s *streams) add(conn net.Conn) *list.Element {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.Len() >= s.limit {
		s.open.Remove(s.open.Back()).(net.Conn).Close()
	}
	return s.open.PushFront(conn)
}

func (s *streams) touch(e *list.Element) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open.MoveToFront(e) // does nothing if add has removed it
}

func (s *streams) remove(e *list.Element) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open.Remove(e)
}

// serveConn responds to the queries of a connection in order, until it fails or carries something else.
func (s *streams) serveConn(conn net.Conn, e *list.Element, h *handler) {
	in := bufio.NewReaderSize(conn, 512)
	for conn.SetReadDeadline(time.Now().Add(idleTimeout)) == nil {
		query, err := readMessage(in)
		if err != nil {
			return
		}
		s.touch(e)
		response := h.respondPacked(query, nil, false)
		if response == nil || conn.SetWriteDeadline(time.Now().Add(idleTimeout)) != nil {
			return
		}
		framed := net.Buffers{binary.BigEndian.AppendUint16(nil, uint16(len(response))), response}
		if _, err := framed.WriteTo(conn); err != nil {
			return
		}
	}
}

var errTooLarge = errors.New("the query is too large")

// readMessage reads a message that is preceded by its length (RFC 1035, 4.2.2).
func readMessage(in io.Reader) ([]byte, error) {
	var length uint16
	if err := binary.Read(in, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	if length > queryBytesMax {
		return nil, errTooLarge
	}
	message := make([]byte, length)
	_, err := io.ReadFull(in, message)
	return message, err
}
