package gateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/coder/websocket"
)

// upgrades reports whether r is the handshake of a WebSocket.
func upgrades(r *http.Request) bool {
	for _, value := range r.Header.Values("Connection") {
		for token := range strings.SplitSeq(value, ",") {
			if strings.EqualFold(strings.TrimSpace(token), "upgrade") {
				return strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
			}
		}
	}
	return false
}

// bearer is the subprotocol that precedes a token in the list of subprotocols, since a web page
// cannot set headers.
const bearer = "Bearer"

// serveSocket serves a request of a web page over a WebSocket, which can send while it receives.
// Each message is a JSON value of the body, and each line of the response becomes a message.
func serveSocket(w http.ResponseWriter, r *http.Request, messageBytesMax int64, next http.Handler) {
	token, hasToken := strings.CutPrefix(r.Header.Get("Sec-WebSocket-Protocol"), bearer+",")
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols:       []string{bearer},
		InsecureSkipVerify: true, // listen.Access has checked the origin
	})
	if err != nil {
		return // Accept has sent a response
	}
	defer conn.CloseNow()
	conn.SetReadLimit(messageBytesMax)

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	body, messages := io.Pipe()
	asked := r.Clone(ctx)
	asked.Method, asked.Body, asked.ContentLength = http.MethodPost, body, -1
	for _, header := range []string{"Connection", "Upgrade"} {
		asked.Header.Del(header)
	}
	if hasToken {
		asked.Header.Set("Authorization", bearer+" "+strings.TrimSpace(token))
	}

	read := make(chan struct{})
	go func() {
		defer close(read)
		defer cancel() // the page has closed the connection
		for {
			_, message, err := conn.Read(ctx)
			if err == nil {
				_, err = messages.Write(append(message, '\n'))
			}
			if err != nil {
				messages.CloseWithError(io.EOF)
				return
			}
		}
	}()
	response := &lines{ctx: ctx, conn: conn, header: http.Header{}}
	next.ServeHTTP(response, asked)
	if response.flushLine() == nil {
		conn.Close(websocket.StatusNormalClosure, "")
	}
	cancel()
	body.Close()
	<-read
}

// lines sends each line of a response as a message.
type lines struct {
	ctx    context.Context
	conn   *websocket.Conn
	header http.Header
	begun  []byte // an incomplete line
}

func (l *lines) Header() http.Header { return l.header }
func (l *lines) WriteHeader(int)     {}
func (l *lines) Flush()              {} // complete lines were sent already

func (l *lines) Write(b []byte) (int, error) {
	for rest := b; ; {
		line, more, ended := bytes.Cut(rest, []byte{'\n'})
		l.begun = append(l.begun, line...)
		if !ended {
			return len(b), nil
		}
		if err := l.flushLine(); err != nil {
			return 0, err
		}
		rest = more
	}
}

// flushLine sends the current line, unless it is empty.
func (l *lines) flushLine() error {
	if len(l.begun) == 0 {
		return nil
	}
	err := l.conn.Write(l.ctx, websocket.MessageText, l.begun)
	l.begun = l.begun[:0]
	return err
}
