package web

import (
	"bytes"
	"path"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// verdict is the result of parsing the beginning of a request.
type verdict int

const (
	complete    verdict = iota // a whole request was parsed
	partial                    // more bytes are needed
	unsupported                // the request must be handed to another server
)

// parse parses the request at the beginning of b, and returns its length. The length of a
// partial one is 0 as long as it is unknown. parse is strict: a request that could be
// understood in two ways is unsupported.
func parse(b []byte, r *Request, takes func(path string) bool) (v verdict, size int) {
	line, rest, ok := cutLine(b)
	method, target, version, v := requestLine(line, ok)
	if v == unsupported {
		return unsupported, 0
	}
	if !ok {
		return partial, 0
	}
	if string(version) != "HTTP/1.1" {
		return unsupported, 0
	}
	if !plain(target, isQuery) {
		return unsupported, 0
	}
	p, query, _ := strings.Cut(string(target), "?")
	if !plain(target[:len(p)], isPath) || !takes(p) || !clean(p) {
		return unsupported, 0
	}
	*r = Request{Method: method, Path: p, Query: query}

	hosts, types, length := 0, 0, -1
	for {
		if line, rest, ok = cutLine(rest); !ok {
			if bytes.IndexByte(line, '\n') >= 0 {
				return unsupported, 0
			}
			return partial, 0
		}
		if len(line) == 0 {
			break
		}
		colon := bytes.IndexByte(line, ':')
		if colon <= 0 || !plain(line[:colon], isToken) || !plain(line[colon+1:], isValue) {
			return unsupported, 0
		}
		value := bytes.Trim(line[colon+1:], " \t")
		var name [longestName]byte
		if colon > len(name) {
			continue // no such field affects the response
		}
		for i, c := range line[:colon] {
			if 'A' <= c && c <= 'Z' {
				c += 'a' - 'A'
			}
			name[i] = c
		}
		switch string(name[:colon]) {
		case "host":
			hosts++
			if len(value) == 0 || !plain(value, isHost) {
				return unsupported, 0
			}
			r.host = value
		case "content-length":
			if length >= 0 || len(value) == 0 || len(value) > 7 {
				return unsupported, 0
			}
			length = 0
			for _, c := range value {
				if c < '0' || c > '9' {
					return unsupported, 0
				}
				length = 10*length + int(c-'0')
			}
		case "content-type":
			if types++; types > 1 {
				return unsupported, 0
			}
			r.ContentType = string(value)
		case "connection":
			if !strings.EqualFold(string(value), "keep-alive") {
				return unsupported, 0
			}
		case "transfer-encoding", "expect", "upgrade", "trailer", "te", "http2-settings", "authorization",
			"origin", "sec-fetch-site", "accept-language", "referer": // for net/http, which checks web pages
			return unsupported, 0
		case "user-agent":
			if bytes.HasPrefix(value, []byte("Mozilla/")) {
				return unsupported, 0
			}
		case extension.ClusterHeader: // the request may be meant for another cluster
			return unsupported, 0
		}
	}
	if hosts != 1 {
		return unsupported, 0
	}
	length = max(0, length)
	size = len(b) - len(rest) + length
	if len(rest) < length {
		return partial, size
	}
	r.Body = rest[:length:length]
	return complete, size
}

// longestName is the length of the longest field name that matters.
const longestName = len(extension.ClusterHeader)

// cutLine cuts off a line that ends with CR and LF. If there is none, it returns b.
func cutLine(b []byte) (line, rest []byte, ok bool) {
	end := bytes.IndexByte(b, '\n')
	if end < 1 || b[end-1] != '\r' {
		return b, nil, false
	}
	return b[:end-1], b[end+1:], true
}

// requestLine parses a request line, or the beginning of one that has not ended.
func requestLine(line []byte, ended bool) (method string, target, version []byte, v verdict) {
	first, rest, ok := bytes.Cut(line, []byte(" "))
	for _, known := range [...]string{"GET", "PUT", "POST", "DELETE"} {
		if string(first) == known || (!ok && !ended && strings.HasPrefix(known, string(first))) {
			method = known
			break
		}
	}
	if method == "" || bytes.IndexByte(line, '\n') >= 0 {
		return "", nil, nil, unsupported
	}
	target, version, ok = bytes.Cut(rest, []byte(" "))
	if ended && !ok {
		return "", nil, nil, unsupported
	}
	return method, target, version, complete
}

// clean reports whether a path has neither dots nor empty segments.
func clean(p string) bool {
	c := path.Clean(p)
	trailingSlash := p == c+"/" && c != "/"
	return strings.HasPrefix(p, "/") && (p == c || trailingSlash)
}

// Classes of bytes. A path contains no escapes, and a query no fragment.
const (
	isToken byte = 1 << iota
	isPath
	isQuery
	isValue
	isHost
)

var class = func() (t [256]byte) {
	for c := range t {
		letter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		if letter || strings.IndexByte("!#$%&'*+-.^_`|~", byte(c)) >= 0 {
			t[c] |= isToken
		}
		if letter || strings.IndexByte("/-._~!$&'()*+,;=:@", byte(c)) >= 0 {
			t[c] |= isPath
		}
		if '!' <= c && c <= '~' && c != '#' {
			t[c] |= isQuery
		}
		if c == '\t' || (' ' <= c && c != 0x7f) {
			t[c] |= isValue
		}
		if letter || strings.IndexByte("-._:[]", byte(c)) >= 0 {
			t[c] |= isHost
		}
	}
	return t
}()

func plain(b []byte, kind byte) bool {
	for _, c := range b {
		if class[c]&kind == 0 {
			return false
		}
	}
	return true
}
