//go:build unix

package listen

import (
	"bytes"
	"io"
	"testing"
)

// Package rpc passes to Write what TryWrite has not reported as written.
func TestSecureSocket_SendsEachByteOnceWhenTheSocketIsFull(t *testing.T) {
	s, auth := splitPort(t, HTTP2, testTimeout)
	client, err := auth.Dial(t.Context(), "tcp", s.Matching().Addr().String())
	must(t, err)
	defer client.Close()
	_, err = io.WriteString(client, HTTP2)
	must(t, err)
	server, err := s.Matching().Accept()
	must(t, err)
	defer server.Close()

	var want, rest []byte
	for i := 0; len(rest) == 0; i++ {
		message := bytes.Repeat([]byte{byte(i)}, 10_000)
		n, err := server.(nonblocking).TryWrite(message)
		must(t, err)
		want, rest = append(want, message...), message[n:]
	}
	received := make(chan []byte)
	go func() {
		all, _ := io.ReadAll(client)
		received <- all
	}()
	_, err = server.Write(rest)
	must(t, err)
	must(t, server.(nonblocking).CloseWrite())
	if got := <-received; !bytes.Equal(got, want) {
		t.Errorf("received %d bytes that differ from the %d that were sent", len(got), len(want))
	}
}
