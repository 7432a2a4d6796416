package peer

import (
	"bytes"
	"fmt"
	"net"
)

// Redis is the protocol of Redis and Valkey.
type Redis struct{}

// Open does nothing.
func (Redis) Open(net.Conn) error { return nil }

// Put appends a SET.
func (Redis) Put(b, key, value []byte) []byte {
	b = fmt.Appendf(b, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n", len(key), key, len(value))
	return append(append(b, value...), "\r\n"...)
}

// Response expects OK.
func (Redis) Response(b []byte) (int, error) {
	end := bytes.Index(b, []byte("\r\n"))
	if end < 0 {
		return 0, nil
	}
	if string(b[:end]) != "+OK" {
		return 0, fmt.Errorf("redis answered %q", b[:end])
	}
	return end + 2, nil
}
