package rpc

import (
	"iter"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Messages are encoded protobuf messages of a streaming method. A handler that knows the
// encoding passes them to RecvMsg and SendMsg in place of a message, and so receives and
// sends many at once. The zero value is ready to use.
//
// RecvMsg waits for a message, and stores all that have arrived. SendMsg sends all, in
// order, and removes them.
type Messages struct {
	buf   *buffer // the messages with their prefixes; nil if there are none
	count int
}

// Len returns the number of messages.
func (m *Messages) Len() int { return m.count }

// Bytes returns the total size of the messages, including prefixes.
func (m *Messages) Bytes() int {
	if m.buf == nil {
		return 0
	}
	return len(m.buf.b)
}

// All returns the messages. Their bytes are valid until the next RecvMsg.
func (m *Messages) All() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if m.buf == nil {
			return
		}
		for framed := range framed(m.buf.b) {
			if !yield(framed[prefixBytes:]) {
				return
			}
		}
	}
}

// Grow makes room for a message of some bytes. If it is the first one, and has up to 150 KiB, that allocates nothing.
func (m *Messages) Grow(bytes int) {
	if bytes += prefixBytes; m.buf == nil && manyBytes < bytes && bytes <= largeBytes {
		m.buf = newLargeBuffer()
	}
}

// Add adds the message that encode appends to out.
func (m *Messages) Add(encode func(out []byte) []byte) {
	if m.buf == nil {
		m.buf = newBufferForMany()
	}
	at := len(m.buf.b)
	m.buf.b = encode(append(m.buf.b, make([]byte, prefixBytes)...))
	putLength(m.buf.b[at:], len(m.buf.b)-at-prefixBytes)
	m.count++
}

// clear removes all messages.
func (m *Messages) clear() {
	m.buf.free()
	m.buf, m.count = nil, 0
}

// framed returns the complete messages at the beginning of b, with their prefixes.
func framed(b []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(b) >= prefixBytes {
			n := prefixBytes + messageLength(b)
			if n > len(b) || !yield(b[:n:n]) {
				return
			}
			b = b[n:]
		}
	}
}

// wholeMessages returns the length of the messages that can be received now; there is at
// least one. A compressed message is received alone, so that the limit for one message
// bounds what a call of RecvMsg decompresses. c.mu is held.
func (s *stream) wholeMessages() (n int) {
	for one := range framed(s.unread()) {
		compressed := one[0] != 0
		if _, err := s.checkPrefix(one); n > 0 && (compressed || err != nil) {
			break // the next call receives it, or fails
		}
		if n += len(one); compressed {
			break
		}
	}
	return n
}

var errOtherEncoding = status.Error(codes.Internal, "grpc: the messages of this method are protobuf")

// fill stores the messages of buf in m, decompressed.
func (s *stream) fill(m *Messages, buf *buffer) error {
	m.clear()
	if s.head.codec != nil {
		buf.free()
		return errOtherEncoding
	}
	if buf.b[0] == 0 {
		m.buf = buf
		for one := range framed(buf.b) {
			if err := s.checkLists(one[prefixBytes:]); err != nil {
				m.clear()
				return err
			}
			m.count++
		}
		return nil
	}
	defer buf.free()
	body, err := s.unpack(buf.b)
	if err == nil {
		m.Add(func(out []byte) []byte { return append(out, body...) })
	}
	return err
}

// finishAll returns the messages of m, ready to be sent, and removes them from m. It
// returns nil if there are none.
func (s *stream) finishAll(m *Messages) (*buffer, error) {
	buf := m.buf
	m.buf, m.count = nil, 0
	if buf == nil {
		return nil, nil
	}
	if s.head.codec != nil {
		buf.free()
		return nil, errOtherEncoding
	}
	all := buf
	if s.head.compressor != nil {
		all = newBufferForMany()
		defer buf.free()
	}
	for one := range framed(buf.b) {
		sealed := buffer{one}
		if err := s.finishMessage(&sealed); err != nil {
			all.free()
			return nil, err
		}
		if all != buf {
			all.b = append(all.b, sealed.b...)
		}
	}
	return all, nil
}
