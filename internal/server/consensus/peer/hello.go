package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Supported versions of the protocol.
const (
	versionMin = 1
	versionMax = 1
)

// magic starts every hello. No TLS or text protocol starts with its first byte,
// so a shared port can identify peers by it. Its last three bytes are altered
// by anything that treats the stream as text.
const magic = "\x8bkvpr\r\n\x00"

// FirstByte is the first byte of every connection of this protocol.
const FirstByte byte = 0x8b

const (
	helloHeaderBytes = len(magic) + 4 + 4
	helloBytesMax    = 8192 // maximum size of a hello's body
	textBytesMax     = 255  // maximum size of each string in the body
	addressesMax     = 16
)

// hello is the message with which each side of a connection identifies itself.
// The receiver's hello also accepts the connection or refuses it.
type hello struct {
	min, max     uint16
	channel      Channel
	refusal      Reason // why a response refuses the connection; 0 if it accepts
	cluster      uint64
	from, to     uint64
	incarnation  uint64
	attempt      uint64 // number of the connection within the caller's run; the response repeats it
	membership   uint64 // index of the sender's membership
	server       string // version of the sender's server
	text         string // in a response: details of the refusal
	addresses    []string
	callsBack    bool   // the sender opens connections that the receiver requests
	acceptsFiles bool   // the sender accepts snapshots that contain files of the table
	callback     uint64 // if not 0, the attempt number under which the receiver requested this connection
	hasLeader    bool   // the sender follows a leader, or leads
	token        uint64 // see Run
	lineage      lineage.Lineage
}

func (h *hello) run() lineage.Run { return lineage.Run{Incarnation: h.incarnation, Token: h.token} }

const (
	callsBackFlag    = 1
	hasLeaderFlag    = 4
	acceptsFilesFlag = 32

	// Version 0.11.0 requires these before it continues snapshots, omits From and To in messages, and compresses chunks.
	constantFlags = 2 | 8 | 16
)

// Reason is why a member refuses or ends a connection.
type Reason uint8

const (
	WrongCluster        Reason = 1 // the members belong to different clusters
	WrongMember         Reason = 2 // the address belongs to another member
	Removed             Reason = 3 // the caller was removed from the cluster
	UnknownMember       Reason = 4 // the caller is not in the membership
	IncompatibleVersion Reason = 5 // no common version of the protocol
	Superseded          Reason = 6 // the caller has opened a newer connection
	TooManyConnections  Reason = 7
	Malformed           Reason = 8  // the hello has invalid fields
	Unverified          Reason = 9  // the certificate does not belong to the member that the hello names
	WrongHistory        Reason = 10 // the members have the same cluster ID, but different lineages
	Outdated            Reason = 11 // the caller's data directory was emptied or rolled back
	Duplicate           Reason = 12 // the caller is a clone of a running member
	OutdatedMember      Reason = 13 // Outdated, but for the member that was dialed; never sent
)

func (r Reason) String() string {
	switch r {
	case WrongCluster:
		return "cluster ID mismatch"
	case WrongMember:
		return "the address belongs to another member"
	case Removed:
		return "this member has been removed from the cluster"
	case UnknownMember:
		return "not a member of the cluster"
	case IncompatibleVersion:
		return "no common version of the peer protocol"
	case Superseded:
		return "superseded by a newer connection of this member"
	case TooManyConnections:
		return "too many connections"
	case Malformed:
		return "malformed hello"
	case Unverified:
		return "not verified as a member"
	case WrongHistory:
		return "history ID mismatch"
	case Outdated:
		return "the caller's data directory was emptied or rolled back"
	case Duplicate:
		return "the caller is a clone of a running member"
	case OutdatedMember:
		return "the data directory of the member at this address was emptied or rolled back"
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// remedy returns what an operator can do about the refusal, or "".
func (r Reason) remedy() string {
	switch r {
	case WrongCluster:
		return "one of the two members was started with another cluster token or member list, or has the data of " +
			"another cluster: determine which one, and rejoin it with an empty data directory ('kvorum rejoin'). " +
			"If most voters have lost their data, use 'kvorum recover' instead"
	case WrongMember:
		return "none if a member was just replaced or has moved; if 'kvorum doctor' keeps reporting a problem, give each " +
			"member its own address and data directory"
	case Removed:
		return "stop it, and add it again with 'kvorum rejoin'"
	case WrongHistory:
		return "one of the two members was bootstrapped or restored without the other: stop the one with the wrong " +
			"data, and add it again with 'kvorum rejoin'"
	case Outdated, OutdatedMember:
		return "stop that member, and add it again with 'kvorum rejoin'"
	case Duplicate:
		return "stop the copy"
	case IncompatibleVersion:
		return "upgrade one minor version at a time"
	}
	return ""
}

// errorAttrs returns the log attributes of an error of another member.
func errorAttrs(key, member string, err error) []any {
	attrs := []any{key, member, "error", err}
	if r, ok := refused(err); ok && r.remedy() != "" {
		attrs = append(attrs, "remedy", r.remedy())
	}
	return attrs
}

// Refused is the error of a connection that one side refused or ended.
type Refused struct {
	Reason Reason
	Text   string // details; may be empty
}

func (r *Refused) Error() string {
	if r.Text == "" {
		return r.Reason.String()
	}
	return r.Reason.String() + ": " + r.Text
}

// errOwnAddress is the error of a member that has dialed itself. A member that replaces another one at the same address
// does so until it has applied the removal of its predecessor.
var errOwnAddress = &Refused{WrongMember, "this address belongs to the caller"}

// SuccessorError is a refusal by a member that has taken over the address of the dialed member.
type SuccessorError struct {
	ID      uint64
	Refused *Refused
}

func (e *SuccessorError) Error() string {
	return fmt.Sprintf("%v, says %s, to which the address belongs now", e.Refused, hex(e.ID))
}

func (e *SuccessorError) Unwrap() error { return e.Refused }

func refused(err error) (Reason, bool) {
	var r *Refused
	if errors.As(err, &r) {
		return r.Reason, true
	}
	return 0, false
}

func appendText(b []byte, s string) []byte {
	s = s[:min(len(s), textBytesMax)]
	return append(append(b, uint8(len(s))), s...)
}

func (h *hello) append(b []byte) []byte {
	at := len(b)
	b = append(b, magic...)
	b = append(b, make([]byte, 8)...) // length and CRC
	b = binary.BigEndian.AppendUint16(b, h.min)
	b = binary.BigEndian.AppendUint16(b, h.max)
	b = append(b, uint8(h.channel), uint8(h.refusal))
	for _, u := range []uint64{h.cluster, h.from, h.to, h.incarnation, h.attempt, h.membership} {
		b = binary.BigEndian.AppendUint64(b, u)
	}
	b = appendText(b, h.server)
	b = appendText(b, h.text)
	// Addresses that are too long are left out: a truncated one would be wrong.
	var kept []string
	for _, a := range h.addresses {
		if len(a) <= textBytesMax && len(kept) < addressesMax-1 {
			kept = append(kept, a)
		}
	}
	b = append(b, uint8(len(kept)))
	for _, a := range kept {
		b = appendText(b, a)
	}
	flags := uint8(constantFlags)
	if h.callsBack {
		flags |= callsBackFlag
	}
	if h.acceptsFiles {
		flags |= acceptsFilesFlag
	}
	if h.hasLeader {
		flags |= hasLeaderFlag
	}
	b = binary.BigEndian.AppendUint64(append(b, flags), h.callback)
	b = binary.BigEndian.AppendUint64(b, h.token)
	recent := h.lineage
	recent.Ancestors = recent.Ancestors[:min(len(recent.Ancestors), 1)]
	b = appendText(b, string(recent.Append(nil)))
	head, body := b[at:at+helloHeaderBytes], b[at+helloHeaderBytes:]
	binary.BigEndian.PutUint32(head[len(magic):], uint32(len(body)))
	binary.BigEndian.PutUint32(head[len(magic)+4:], helloSum(head, body))
	return b
}

// helloSum returns the checksum of everything but the checksum itself.
func helloSum(head, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(head[:len(magic)+4], castagnoli), castagnoli, body)
}

var errNotPeer = errors.New("not a member of a kvorum cluster: wrong magic")

// readHello reads a hello. It allocates nothing before the magic is verified.
func readHello(r io.Reader) (*hello, error) {
	var head [helloHeaderBytes]byte
	for at := 0; at < len(head); {
		n, err := r.Read(head[at:])
		// The first wrong byte ends the connection: a client of another
		// protocol may never send a whole header.
		known := min(at+n, len(magic))
		if string(head[:known]) != magic[:known] {
			return nil, errNotPeer
		}
		if at += n; err != nil && at < len(head) {
			return nil, fmt.Errorf("read hello: %w", noEOF(err))
		}
	}
	length := binary.BigEndian.Uint32(head[len(magic):])
	if length > helloBytesMax {
		return nil, fmt.Errorf("hello of %d bytes: %w", length, errTooLarge)
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, fmt.Errorf("read hello: %w", noEOF(err))
	}
	if binary.BigEndian.Uint32(head[len(magic)+4:]) != helloSum(head[:], body) {
		return nil, fmt.Errorf("hello: %w", errFrame)
	}
	return parseHello(body)
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

var errHello = errors.New("malformed hello")

// parseHello decodes the body of a hello. It ignores fields that later versions
// may append.
func parseHello(b []byte) (*hello, error) {
	const fixed = 2 + 2 + 1 + 1 + 6*8
	if len(b) < fixed {
		return nil, errHello
	}
	u := func(i int) uint64 { return binary.BigEndian.Uint64(b[6+8*i:]) }
	h := &hello{
		min: binary.BigEndian.Uint16(b), max: binary.BigEndian.Uint16(b[2:]),
		channel: Channel(b[4]), refusal: Reason(b[5]),
		cluster: u(0), from: u(1), to: u(2), incarnation: u(3), attempt: u(4), membership: u(5),
	}
	b = b[fixed:]
	var ok bool
	if h.server, b, ok = cutText(b); !ok {
		return nil, errHello
	}
	if h.text, b, ok = cutText(b); !ok {
		return nil, errHello
	}
	if len(b) == 0 || b[0] >= addressesMax {
		return nil, errHello
	}
	count := int(b[0])
	b = b[1:]
	for range count {
		var a string
		if a, b, ok = cutText(b); !ok {
			return nil, errHello
		}
		h.addresses = append(h.addresses, a)
	}
	if len(b) <= 1+8+8 {
		return nil, errHello
	}
	h.callsBack, h.hasLeader, h.acceptsFiles = b[0]&callsBackFlag != 0, b[0]&hasLeaderFlag != 0, b[0]&acceptsFilesFlag != 0
	h.callback = binary.BigEndian.Uint64(b[1:])
	encoded, _, _ := cutText(b[1+8+8:])
	if l, err := lineage.Parse([]byte(encoded)); err == nil && len(l.Ancestors) <= 1 {
		h.token, h.lineage = binary.BigEndian.Uint64(b[1+8:]), l
	}
	return h, nil
}

func cutText(b []byte) (text string, rest []byte, ok bool) {
	if len(b) == 0 || int(b[0]) > len(b)-1 {
		return "", nil, false
	}
	end := 1 + int(b[0])
	return string(b[1:end]), b[end:], true
}
