package rpc

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

const (
	grpcContentType = "application/grpc"
	detailsHeader   = "grpc-status-details-bin"
)

// block is the header block of a request while it is read.
type block struct {
	open     bool // more frames follow
	stream   uint32
	end      bool // the request has no body
	size     uint32
	bytes    int // compressed size
	tooLarge bool

	path, timeout string
	requestID     string // differs in each request, like timeout, so it is not part of the shared head
	pathSeen      bool
	malformed     bool                // a field read so far is invalid; readHead does the remaining checks
	fields        []hpack.HeaderField // all other fields, in order
	head          *head               // interpreted fields of a cached block; otherwise nil
}

// cachedBlock is a header block that consists of indexes into the decompression tables.
// While these do not change, the same bytes have the same meaning. A client that sets no
// deadlines sends the same ten bytes for most of its requests.
type cachedBlock struct {
	bytes         []byte
	path, timeout string
	head          *head
}

// A connection caches at most cacheMax blocks of at most cacheBytes each.
const (
	cacheMax   = 4
	cacheBytes = 32
)

// onlyIndexed reports whether a header block consists of one-byte indexes. Such a block
// does not change the tables.
func onlyIndexed(b []byte) bool {
	const indexed, longer = 0x80, 0x7f
	for _, c := range b {
		if c&indexed == 0 || c&longer == longer {
			return false
		}
	}
	return true
}

// cachedBlock returns the header block of f if it is in the cache.
func (c *conn) cachedBlock(f *http2.HeadersFrame) (*block, bool) {
	if !f.HeadersEnded() || f.HasPriority() {
		return nil, false
	}
	for i := range c.cache {
		if k := &c.cache[i]; bytes.Equal(k.bytes, f.HeaderBlockFragment()) {
			c.in.cached = block{stream: f.StreamID, end: f.StreamEnded(), path: k.path, pathSeen: true, timeout: k.timeout, fields: k.head.fields, head: k.head}
			return &c.in.cached, true
		}
	}
	return nil, false
}

// cacheBlock updates the cache after a block was decompressed. raw is its last fragment.
func (c *conn) cacheBlock(raw []byte, b *block) {
	switch {
	case len(raw) != b.bytes || !onlyIndexed(raw):
		c.cache = c.cache[:0] // the tables may have changed
	case b.requestID != "":
	case len(raw) <= cacheBytes && len(c.cache) < cacheMax && b.pathSeen && !b.malformed && !b.tooLarge && c.head.equals(b.fields):
		c.cache = append(c.cache, cachedBlock{bytes.Clone(raw), b.path, b.timeout, c.head})
	}
}

// add appends a field. It returns false if the headers are now larger than max.
func (b *block) add(f hpack.HeaderField, max uint32) bool {
	if b.size += f.Size(); b.size > max {
		b.tooLarge = true
		return false
	}
	switch {
	case f.Name == ":path":
		b.malformed = b.malformed || b.pathSeen || b.regular()
		b.path, b.pathSeen = f.Value, true
	case f.Name == "grpc-timeout":
		b.timeout = f.Value
	case f.Name == requestid.Header && f.Value != "" && b.requestID == "":
		b.malformed = b.malformed || !httpguts.ValidHeaderFieldValue(f.Value)
		b.requestID = f.Value
	default:
		b.fields = append(b.fields, f)
	}
	return true
}

// regular reports whether a regular field was read, after which no pseudo field may
// follow.
func (b *block) regular() bool {
	return b.timeout != "" || b.requestID != "" || (len(b.fields) > 0 && !b.fields[len(b.fields)-1].IsPseudo())
}

// head is the interpretation of all header fields but path, timeout and request ID. Most requests
// of a connection have the same fields and share one head. It is immutable.
type head struct {
	fields      []hpack.HeaderField
	bytes       int // approximate size in memory
	md          metadata.MD
	contentType string
	codec       encoding.CodecV2    // nil: protobuf
	encoding    string              // compression of the client's messages
	compressor  encoding.Compressor // nil: none, or an unknown one

	contentLength int64 // negative if unknown

	malformed bool // the fields violate HTTP/2
	http      bool // the request is not gRPC
	urgent    bool // the request has extension.UrgentHeader
	anyOrder  bool // it also holds for another order of its regular fields
	refused   *refusal
}

// refusal is the response to a request that does not become a call.
type refusal struct {
	httpStatus int
	status     *status.Status
}

func refuse(httpStatus int, code codes.Code, format string, args ...any) *refusal {
	return &refusal{httpStatus, status.Newf(code, format, args...)}
}

// equals reports whether h is the interpretation of fields. grpc-go sends metadata in the random order of a map, so the order of
// regular fields is ignored where it has no meaning.
func (h *head) equals(fields []hpack.HeaderField) bool {
	if h == nil || len(h.fields) != len(fields) {
		return false
	}
	for i, f := range h.fields {
		if f != fields[i] && (!h.anyOrder || f.IsPseudo() || !slices.Contains(fields, f)) {
			return false
		}
	}
	return true
}

// anyOrderMax is the number of fields up to which equals searches for each.
const anyOrderMax = 32

func hasDistinctNames(fields []hpack.HeaderField) bool {
	for i, f := range fields {
		if slices.ContainsFunc(fields[:i], func(earlier hpack.HeaderField) bool { return earlier.Name == f.Name }) {
			return false
		}
	}
	return true
}

// heads caches the headers of the first request of recent connections, since many clients send the same ones.
type heads struct {
	mu     sync.Mutex
	recent [16]*head
	next   int // index of the oldest entry, which is replaced next
}

// read returns the head of the first request of a connection.
func (h *heads) read(fields []hpack.HeaderField) *head {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, known := range h.recent {
		if known.equals(fields) {
			return known
		}
	}
	first := readHead(fields)
	h.recent[h.next] = first
	h.next = (h.next + 1) % len(h.recent)
	return first
}

// formerHead is the head that a connection has used before its current one, and the result of Caller for it.
type formerHead struct {
	head   *head
	caller *caller
}

// switchHead sets the head of a request whose fields differ from those of the last one. Many clients alternate between two, for
// example to lock and to unlock. c.mu is held.
func (c *conn) switchHead(fields []hpack.HeaderField) {
	next := c.former
	if !next.head.equals(fields) {
		next = formerHead{head: readHead(fields)}
	}
	c.former, c.head = formerHead{c.head, c.caller.Swap(next.caller)}, next.head
}

// readHead interprets all fields but path, timeout and request ID.
func readHead(fields []hpack.HeaderField) *head {
	h := &head{
		fields:        slices.Clone(fields),
		md:            make(metadata.MD, len(fields)),
		contentType:   grpcContentType,
		contentLength: -1,
	}
	var contentType, httpMethod string
	var isGRPC, regular bool
	var methods, schemes int
	for _, f := range fields {
		h.bytes += 3 * int(f.Size())
		if !wellFormed(f) {
			h.malformed = true
			return h
		}
		if f.IsPseudo() {
			h.malformed = h.malformed || regular
			switch f.Name {
			case ":method":
				httpMethod = f.Value
				methods++
			case ":scheme":
				schemes++
			case ":authority":
				h.md[f.Name] = append(h.md[f.Name], f.Value)
			default:
				h.malformed = true
			}
			continue
		}
		regular = true
		switch f.Name {
		case "content-length":
			n, err := strconv.ParseUint(f.Value, 10, 63)
			conflicts := h.contentLength >= 0 && h.contentLength != int64(n)
			h.malformed = h.malformed || err != nil || conflicts
			h.contentLength = int64(n)
			h.readMetadata(f.Name, f.Value)
		case "content-type":
			contentType = f.Value
			if h.readContentType(f.Value) {
				isGRPC = true
				h.md[f.Name] = append(h.md[f.Name], f.Value)
			}
		case "grpc-encoding":
			h.encoding = f.Value
		case "grpc-message-type", "grpc-message", "grpc-status":
			// not visible to handlers
		default:
			h.readMetadata(f.Name, f.Value)
		}
	}
	h.malformed = h.malformed || methods != 1 || schemes != 1

	authorities, hosts := h.md[":authority"], h.md["host"]
	switch {
	case len(authorities) > 1 || len(hosts) > 1:
		h.refused = refuse(http.StatusBadRequest, codes.Internal,
			"num values of :authority: %v, num values of host: %v, both must only have 1 value as per HTTP/2 spec", len(authorities), len(hosts))
	case !isGRPC:
		h.refused = refuse(http.StatusUnsupportedMediaType, codes.InvalidArgument, "invalid gRPC request content-type %q", contentType)
		h.http = !strings.HasPrefix(contentType, grpcContentType)
	case h.refused != nil: // set by readMetadata
	case len(authorities)+len(hosts) == 0:
		h.refused = refuse(http.StatusBadRequest, codes.Internal, "no host or :authority header present")
	case httpMethod != http.MethodPost:
		h.refused = refuse(http.StatusMethodNotAllowed, codes.Internal, "Received a HEADERS frame with :method %q which should be POST", httpMethod)
	}
	if len(authorities) == 0 && len(hosts) > 0 {
		h.md[":authority"] = hosts
	}
	delete(h.md, "host")
	h.urgent = len(h.md[extension.UrgentHeader]) > 0
	h.anyOrder = !h.malformed && h.refused == nil && len(fields) <= anyOrderMax && hasDistinctNames(fields)

	if h.encoding != "" && h.encoding != encoding.Identity {
		h.compressor = encoding.GetCompressor(h.encoding)
	}
	return h
}

// readContentType reports whether a request is gRPC, and sets the codec of its messages.
func (h *head) readContentType(s string) bool {
	rest, ok := strings.CutPrefix(s, grpcContentType)
	otherType := rest != "" && rest[0] != '+' && rest[0] != ';'
	if !ok || otherType {
		return false
	}
	if len(rest) > 1 {
		subtype := rest[1:]
		h.contentType = grpcContentType + "+" + subtype
		if subtype != proto.Name {
			h.codec = encoding.GetCodecV2(strings.ToLower(subtype)) // nil: protobuf, if the handler accepts it
		}
	}
	return true
}

func (h *head) readMetadata(name, value string) {
	if !strings.HasSuffix(name, "-bin") {
		h.md[name] = append(h.md[name], value)
		return
	}
	for part := range strings.SplitSeq(value, ",") { // one field may contain several values
		raw, err := decodeBinary(part)
		if err != nil {
			h.refused = refuse(http.StatusBadRequest, codes.Internal, "malformed binary metadata %q in header %q: %v", value, name, err)
			return
		}
		h.md[name] = append(h.md[name], raw)
	}
}

// wellFormed reports whether HTTP/2 allows a field, at any position.
func wellFormed(f hpack.HeaderField) bool {
	switch f.Name {
	case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
		return false
	case "te":
		return f.Value == "trailers"
	}
	return (f.IsPseudo() || validName(f.Name)) && httpguts.ValidHeaderFieldValue(f.Value)
}

// wellFormedTrailers reports whether b may end a request.
func wellFormedTrailers(b *block) bool {
	return !b.pathSeen && !slices.ContainsFunc(b.fields, func(f hpack.HeaderField) bool {
		return f.IsPseudo() || !wellFormed(f)
	})
}

// validName reports whether s is a valid field name of HTTP/2.
func validName(s string) bool {
	if s == "" {
		return false
	}
	for i := range len(s) {
		if c := s[i]; (c >= 'A' && c <= 'Z') || !httpguts.IsTokenRune(rune(c)) {
			return false
		}
	}
	return true
}

func decodeBinary(s string) (string, error) {
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(s, "="))
	return string(raw), err
}

func encodeBinary(b []byte) string { return base64.RawStdEncoding.EncodeToString(b) }

var units = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second,
	'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond,
}

// readTimeout parses a grpc-timeout: up to eight digits and a unit.
func readTimeout(s string) (time.Duration, error) {
	if len(s) < 2 {
		return 0, fmt.Errorf("transport: timeout string is too short: %q", s)
	}
	if len(s) > 9 {
		return 0, fmt.Errorf("transport: timeout string is too long: %q", s)
	}
	unit, ok := units[s[len(s)-1]]
	if !ok {
		return 0, fmt.Errorf("transport: timeout unit is not recognized: %q", s)
	}
	n, err := strconv.ParseUint(s[:len(s)-1], 10, 64)
	if err != nil {
		return 0, err
	}
	if n > uint64(math.MaxInt64/unit) {
		return math.MaxInt64, nil
	}
	return time.Duration(n) * unit, nil
}

// encodeMessage encodes the value of grpc-message: everything except printable ASCII is
// percent-encoded.
func encodeMessage(s string) string {
	plain := func(c byte) bool { return c >= ' ' && c <= '~' && c != '%' }
	at := 0
	for at < len(s) && plain(s[at]) {
		at++
	}
	if at == len(s) {
		return s
	}
	out := []byte(s[:at])
	for _, r := range s[at:] { // invalid UTF-8 becomes U+FFFD
		if r < utf8.RuneSelf && plain(byte(r)) {
			out = append(out, byte(r))
			continue
		}
		for _, c := range utf8.AppendRune(nil, r) {
			out = fmt.Appendf(out, "%%%02X", c)
		}
	}
	return string(out)
}

// reserved reports whether the protocol uses name, so that a handler's metadata must not.
func reserved(name string) bool {
	switch name {
	case "content-type", "user-agent", "grpc-message-type", "grpc-encoding", "grpc-message", "grpc-status", "grpc-timeout", "te":
		return true
	}
	return name == "" || name[0] == ':'
}

// checkMetadata returns an error for metadata that cannot be sent.
func checkMetadata(md metadata.MD) error {
	for name, values := range md {
		if name == "" {
			return status.Error(codes.Internal, "there is an empty key in the header")
		}
		if name[0] == ':' {
			continue
		}
		for i := range len(name) {
			c := name[i]
			if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '.' && c != '-' && c != '_' {
				return status.Errorf(codes.Internal, "header key %q contains illegal characters not in [0-9a-z-_.]", name)
			}
		}
		if strings.HasSuffix(name, "-bin") {
			continue
		}
		for _, value := range values {
			for i := range len(value) {
				if value[i] < 0x20 || value[i] > 0x7E {
					return status.Errorf(codes.Internal, "header key %q contains value with non-printable ASCII characters", name)
				}
			}
		}
	}
	return nil
}
