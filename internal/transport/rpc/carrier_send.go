package rpc

import (
	"strings"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
)

// The records of carried calls collect in carrier.out, and each flush seals them as one message. A stream sends one message at a
// time, so out keeps growing while the client's windows are closed. Three rules bound it:
//
//   - A response is copied into out only while that is small. Otherwise it is pending, like the response of a unary call that waits for
//     a window, and the same limits apply. Pending responses are sent in parts and in rotation, so a large one does not delay the others.
//   - Beyond unsentMax, the carrier refuses new calls, and stops widening its receive window.
//   - The client must read within Options.WriteTimeout, or endUnread resets the stream.
const (
	partBytesMax = frameBytesMax
	fillBytes    = 2 * partBytesMax // bytes of pending responses in one message
	copyBytesMax = 64 << 10
	unsentMax    = 256 << 10
)

// unsent returns the size of the next message.
func (k *carrier) unsent() int {
	if k.out == nil {
		return 0
	}
	return len(k.out.b)
}

// add adds a record to the next message.
func (k *carrier) add(r *callwire.Record) {
	if k.out == nil {
		k.out = newBuffer()
		k.out.b = append(k.out.b, make([]byte, prefixBytes)...)
	}
	k.out.b = r.Append(k.out.b)
	k.stream.countPending()
}

// sendAtOnce adds a response to the next message, if both are small.
func (k *carrier) sendAtOnce(s *stream, response []byte) bool {
	if len(response) > partBytesMax || k.unsent() >= copyBytesMax {
		return false
	}
	k.add(&callwire.Record{Kind: callwire.Data, Call: s.id, Body: response})
	return true
}

func (k *carrier) sendHeader(s *stream) {
	if len(s.header) > 0 {
		k.add(&callwire.Record{Kind: callwire.Header, Call: s.id, Body: encodeFields(s.header)})
	}
}

// sendStatus adds the last record of a call.
func (k *carrier) sendStatus(s *stream, st *status.Status) {
	r := callwire.Record{Kind: callwire.End, Call: s.id, Body: encodeFields(s.trailer)}
	if st != nil {
		r.Value, r.Text = uint32(st.Code()), []byte(strings.ToValidUTF8(st.Message(), "\uFFFD"))
		if p := st.Proto(); len(p.Details) > 0 {
			if details, err := proto.Marshal(p); err == nil {
				r.Body = callwire.AppendField(r.Body, callwire.DetailsTrailer, string(details))
			}
		}
	}
	k.add(&r)
}

// sendReset ends a call with the result that a gRPC client derives from a RST_STREAM frame.
func (k *carrier) sendReset(s *stream, reason http2.ErrCode) {
	code := codes.Internal
	switch reason {
	case http2.ErrCodeRefusedStream:
		k.add(&callwire.Record{Kind: callwire.Refuse, Call: s.id})
		return
	case http2.ErrCodeCancel: // see resetCode
		code = codes.DeadlineExceeded
	case http2.ErrCodeEnhanceYourCalm:
		code = codes.ResourceExhausted
	}
	k.sendStatus(s, status.Newf(code, "stream terminated by RST_STREAM with error code: %v", reason))
}

func encodeFields(md metadata.MD) (body []byte) {
	for name, values := range md {
		if reserved(name) {
			continue
		}
		for _, value := range values {
			body = callwire.AppendField(body, name, value)
		}
	}
	return body
}

// seal passes the collected records to the stream as one message, unless the last message is still being sent. The caller must then
// call sendQueued. seal also ends a carrier that has drained (RP4).
func (k *carrier) seal() {
	s, c := k.stream, k.stream.c
	for len(s.sending) == 0 && !s.closed {
		k.fill()
		if k.out == nil {
			if (k.draining || s.receivedAll) && len(k.calls) == 0 {
				c.fail(s, nil)
			}
			return
		}
		buf := k.out
		k.out = nil
		putLength(buf.b, len(buf.b)-prefixBytes)
		if c.sendAtOnce(s, buf.b) {
			buf.free()
			s.countPending()
		} else {
			c.sendLater(s, buf.b, buf)
		}
		k.refill()
	}
}

// fill adds parts of the pending responses to the next message.
func (k *carrier) fill() {
	for limit := k.unsent() + fillBytes; len(k.waiting) > 0 && k.unsent() < limit; {
		s := k.waiting[0]
		k.waiting[0], k.waiting = nil, k.waiting[1:]
		s.queued = false
		if s.closed {
			continue
		}
		n := min(len(s.sending), partBytesMax)
		k.add(&callwire.Record{Kind: callwire.Data, Call: s.id, Body: s.sending[:n]})
		s.c.advance(s, n)
	}
}
