package v2

import (
	"bytes"
	"errors"
	"mime"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// request holds the parameters of a request for a key, under their own names.
type request struct {
	path string // the URL path after /v2/keys, as the client sent it

	value, prevValue     string
	ttl                  uint64
	prevIndex, waitIndex uint64
	prevExist            bool

	dir, recursive, sorted, quorum     bool
	wait, stream                       bool
	refresh, noValueOnSuccess          bool
	noMarkers                          bool
	hasTTL, hasPrevExist, hasPrevValue bool

	// The form is a bare word, as in "curl -X PUT -d x". Scripts create an empty key that way, but it must not
	// empty a key that has a value.
	onlyIfEmpty bool
}

// key returns the path of the node.
func (q *request) key() string { return path.Clean("/" + q.path) }

// mayRead returns why a client may not read the path, or nil.
func (q *request) mayRead(a state.Access) error { return a.ReadPath(q.path, q.recursive) }

// conditional reports whether the request compares the node first.
func (q *request) conditional() bool { return q.hasPrevValue || q.prevIndex > 0 }

// parse parses all parameters, also those without a meaning for the method. Their order
// is part of the API: the first invalid one determines the error.
func parse(method, query, contentType string, body []byte) (request, *refusal) {
	var q request
	f, err := readForm(method, query, contentType, body)
	takesBody := method == http.MethodPut || method == http.MethodPost
	if err == nil && len(f) == 0 && takesBody {
		err = checkBody(contentType, body)
		if err == errUnknownFields && method == http.MethodPut && !bytes.ContainsAny(body, "={") {
			q.onlyIfEmpty, err = true, nil
		}
	}
	if err != nil {
		return q, &refusal{code: invalidForm, cause: err.Error()}
	}
	for _, p := range [...]struct {
		name string
		to   *uint64
	}{{"prevIndex", &q.prevIndex}, {"waitIndex", &q.waitIndex}} {
		if text, ok := f.get(p.name); ok {
			if *p.to, err = strconv.ParseUint(text, 10, 64); err != nil {
				return q, &refusal{code: indexNotNumber, cause: `invalid value for "` + p.name + `"`}
			}
		}
	}
	for _, p := range [...]struct {
		name string
		to   *bool
	}{{"recursive", &q.recursive}, {"sorted", &q.sorted}, {"wait", &q.wait}, {"dir", &q.dir}, {"quorum", &q.quorum}, {"stream", &q.stream}} {
		if *p.to, err = f.truth(p.name); err != nil {
			return q, &refusal{code: invalidField, cause: `invalid value for "` + p.name + `"`}
		}
	}
	if q.wait && method != http.MethodGet {
		return q, &refusal{code: invalidField, cause: `"wait" can only be used with GET requests`}
	}
	if q.prevValue, q.hasPrevValue = f.get("prevValue"); q.hasPrevValue && q.prevValue == "" {
		return q, &refusal{code: prevValueRequired, cause: `"prevValue" cannot be empty`}
	}
	if q.noValueOnSuccess, err = f.truth("noValueOnSuccess"); err != nil {
		return q, &refusal{code: invalidField, cause: `invalid value for "noValueOnSuccess"`}
	}
	if text, _ := f.get("ttl"); text != "" {
		if q.ttl, err = strconv.ParseUint(text, 10, 64); err != nil {
			return q, &refusal{code: ttlNotNumber, cause: `invalid value for "ttl"`}
		}
		q.hasTTL = true
	}
	_, q.hasPrevExist = f.get("prevExist")
	if q.prevExist, err = f.truth("prevExist"); err != nil {
		return q, &refusal{code: invalidField, cause: "invalid value for prevExist"}
	}
	if q.noMarkers, err = f.truth("noMarkers"); err != nil {
		return q, &refusal{code: invalidField, cause: "invalid value for noMarkers"}
	}
	if q.refresh, err = f.truth("refresh"); err != nil {
		return q, &refusal{code: invalidField, cause: "invalid value for refresh"}
	}
	q.value, _ = f.get("value")
	switch {
	case q.refresh && q.value != "":
		return q, &refusal{code: refreshWithValue, cause: "A value was provided on a refresh"}
	case q.refresh && !q.hasTTL:
		return q, &refusal{code: refreshWithoutTTL, cause: "No TTL value set"}
	}
	return q, rejectIgnoredBody(method, f, contentType, body)
}

// form is the known parameters, those of the body first. It has only the first one of each name.
type form []parameter

type parameter struct{ name, value string }

func (f form) get(name string) (value string, ok bool) {
	for _, p := range f {
		if p.name == name {
			return p.value, true
		}
	}
	return "", false
}

func (f form) truth(name string) (bool, error) {
	text, ok := f.get(name)
	if !ok {
		return false, nil
	}
	return strconv.ParseBool(text)
}

const formType = "application/x-www-form-urlencoded"

var errUnknownFields = errors.New(
	"the form has no known field: expected value=x, ttl=60, dir=true or others, in this spelling")

// checkBody refuses a body in JSON and a form without a known field. etcd ignores them, and then empties the key. Its
// clients do not send them; people do.
func checkBody(contentType string, body []byte) error {
	if contentType != formType {
		contentType, _, _ = mime.ParseMediaType(contentType)
	}
	switch {
	case contentType == "application/json" && len(body) > 0:
		return errors.New("the body must be a form, such as value=x, not JSON")
	case contentType == formType && strings.Trim(string(body), "&") != "":
		return errUnknownFields
	}
	return nil
}

// readForm parses the query and, for methods that have one, the body. A body that is not a form is ignored.
func readForm(method, query, contentType string, body []byte) (form, error) {
	f := make(form, 0, 4)
	var err error
	if (method == http.MethodPut || method == http.MethodPost) && contentType != "" {
		if contentType != formType {
			contentType, _, err = mime.ParseMediaType(contentType)
		}
		if contentType == formType {
			var wrong error
			if f, wrong = f.read(string(body)); err == nil {
				err = wrong
			}
		}
	}
	f, wrong := f.read(query)
	if err == nil {
		err = wrong
	}
	return f, err
}

// known reports whether a parameter has a meaning.
func known(name string) bool {
	switch name {
	case "value", "ttl", "dir", "prevExist", "prevValue", "prevIndex", "refresh", "noValueOnSuccess", "noMarkers",
		"recursive", "sorted", "quorum", "wait", "waitIndex", "stream":
		return true
	}
	return false
}

var errSemicolon = errors.New("invalid semicolon separator in query")

// read appends the parameters of an encoded form. It continues after an invalid one. Of
// several errors it returns the last one for a semicolon, or else the first, as net/http
// does.
func (f form) read(text string) (form, error) {
	var first error
	for text != "" {
		var pair string
		pair, text, _ = strings.Cut(text, "&")
		if pair == "" {
			continue
		}
		name, value, err := readPair(pair)
		switch {
		case err != nil:
			if first == nil || err == errSemicolon {
				first = err
			}
		case known(name):
			if _, isRepeated := f.get(name); !isRepeated {
				f = append(f, parameter{name, value})
			}
		}
	}
	return f, first
}

func readPair(pair string) (name, value string, err error) {
	if strings.Contains(pair, ";") {
		return "", "", errSemicolon
	}
	name, value, _ = strings.Cut(pair, "=")
	if name, err = url.QueryUnescape(name); err != nil {
		return "", "", err
	}
	value, err = url.QueryUnescape(value)
	return name, value, err
}
