package route

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/lists"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// Request is a request whose parameters are all known to its route.
type Request struct {
	*http.Request

	Store  kvstore.Store // has the caller's identity; remains usable after the request
	Params url.Values    // from the query and the body

	// Caller is equal for requests with the same credentials. It is secret: use it only as a key in memory.
	Caller string

	Writer http.ResponseWriter // only for setting response headers

	Route    *Route
	Identity Identity
}

// Identity gives a route access to the credentials of its caller.
type Identity interface {
	// User returns the name that the credentials claim, or "" if they have none. Only the store verifies the claim.
	User() string

	// Login returns a new token for a user, whatever credentials the request has.
	Login(ctx context.Context, user, password string) (token string, err error)

	// Token returns the caller's token, or "" if it has none. It is for routes that check permissions without Store.
	// If the caller has sent a password, Token logs in, unless accepted returns true for the token of the previous login,
	// which is "" if there was none.
	Token(ctx context.Context, accepted func(token string) bool) (string, error)
}

// formBytesMax limits a body that holds parameters.
const formBytesMax = 64 << 10

// Parse sets Params. The router calls it with the result of Route.QueryParameters.
func (r *Request) Parse(known []Parameter) (err error) {
	if r.Route.Unparsed {
		return nil
	}
	var form []byte
	if r.Route.Body == nil && r.Body != nil && r.Body != http.NoBody {
		if form, err = r.read(RawBody(formBytesMax)); err != nil {
			return err
		}
	}
	r.Params, err = parseParams(r.URL.RawQuery, form, known)
	return err
}

// ReadBody returns the body, within the limit of Route.Body.
func (r *Request) ReadBody() ([]byte, error) { return r.read(r.Route.Body) }

func (r *Request) read(b *Body) (body []byte, err error) {
	limited := http.MaxBytesReader(r.Writer, r.Body, b.BytesMax)
	if r.ContentLength > b.BytesMax {
		_, err = io.Copy(io.Discard, limited) // many clients read no response while they are sending
	} else {
		body, err = io.ReadAll(limited)
	}
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, cmp.Or(b.TooLarge, TooLarge(b.BytesMax))
	}
	if err != nil {
		return nil, kvstore.Errorf(http.StatusBadRequest, "the body cannot be read: %v", err)
	}
	return body, nil
}

// TooLarge returns the error for a body beyond its limit.
func TooLarge(bytesMax int64) error {
	return kvstore.Errorf(http.StatusRequestEntityTooLarge, "the body must not be larger than %d bytes", bytesMax)
}

// Decode decodes a JSON body as Route.Body describes it. Unless that is lenient, it rejects unknown fields, so that a
// misspelled one does not act like a missing one.
func (r *Request) Decode(into any) error {
	b := r.Route.Body
	text, err := r.read(b)
	if err != nil {
		return err
	}
	if most := cmp.Or(b.ElementsMax, lists.ElementsMax); !lists.FitJSON(text, most) {
		return cmp.Or[error](b.TooLarge, kvstore.Errorf(http.StatusRequestEntityTooLarge, "the body must not list more than %d elements", most))
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if !b.Lenient {
		d.DisallowUnknownFields()
	}
	err = d.Decode(into)
	if err == nil && b.Single && d.More() {
		err = errors.New("it has more than one value")
	}
	switch {
	case err == nil:
		return nil
	case b.Example != "":
		return kvstore.Errorf(http.StatusBadRequest, "the body must be %s: %.200s", b.Example, err)
	default:
		return kvstore.Errorf(http.StatusBadRequest, "the body is not valid: %.200s", err)
	}
}

// parseParams merges the parameters of a query and a body. It rejects those that are not known, so that a
// misspelled one does not act like a missing one. The body is JSON if it begins with a brace, whatever its content
// type says: curl and fetch both send misleading ones by default.
func parseParams(query string, body []byte, known []Parameter) (url.Values, error) {
	params, err := url.ParseQuery(query)
	if err != nil {
		return nil, kvstore.Errorf(http.StatusBadRequest, "the query is malformed: %v", err)
	}
	var more url.Values
	if body = bytes.TrimSpace(body); bytes.HasPrefix(body, []byte("{")) {
		more, err = parseObject(body, known)
	} else {
		more, err = url.ParseQuery(string(body))
	}
	if err != nil {
		return nil, kvstore.Errorf(http.StatusBadRequest, "the body must be a form or a JSON object: %v", err)
	}
	for name, values := range more {
		params[name] = append(params[name], values...)
	}
	for name, values := range params {
		i := slices.IndexFunc(known, func(p Parameter) bool { return p.Name == name })
		if i < 0 {
			return nil, unknownParameter(name, known)
		}
		if len(values) > 1 && known[i].Kind != ListKind {
			repeated := kvstore.Errorf(http.StatusBadRequest, "the parameter %s is given more than once", name)
			repeated.Field = name
			return nil, repeated
		}
	}
	return params, nil
}

func unknownParameter(name string, known []Parameter) error {
	if len(known) == 0 {
		return kvstore.Errorf(http.StatusBadRequest, "this request has no parameters")
	}
	var names []string
	for _, p := range known {
		names = append(names, p.Name)
	}
	return kvstore.Errorf(http.StatusBadRequest, "the parameter %.40q is unknown; known parameters: %s",
		name, strings.Join(names, ", "))
}

// parseObject converts a JSON object to parameters. An array repeats a parameter, and an object repeats it with
// values of the form NAME=VALUE.
func parseObject(body []byte, known []Parameter) (url.Values, error) {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(body, &object); err != nil {
		return nil, err
	}
	for _, p := range known {
		if p.isFailure && string(object[p.Name]) == "false" {
			delete(object, p.Name)
		}
	}
	params := url.Values{}
	for name, raw := range object {
		var list []json.RawMessage
		var pairs map[string]json.RawMessage
		switch {
		case json.Unmarshal(raw, &list) == nil: // also null
			for _, item := range list {
				params.Add(name, scalar(item))
			}
		case json.Unmarshal(raw, &pairs) == nil:
			for key, item := range pairs {
				params.Add(name, key+"="+scalar(item))
			}
		default:
			params.Add(name, scalar(raw))
		}
	}
	return params, nil
}

// scalar returns the content of a JSON string, and the source text of any other value.
func scalar(raw json.RawMessage) (text string) {
	if json.Unmarshal(raw, &text) != nil {
		return string(raw)
	}
	return text
}

// Int returns a parameter that is an integer in [least, most], or otherwise if it is missing.
func (r *Request) Int(name string, otherwise, least, most int64) (int64, error) {
	if !r.Params.Has(name) {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(r.Params.Get(name), 10, 64)
	if err != nil || n < least || n > most {
		return 0, kvstore.Invalid(name, "must be an integer from %d to %d", least, most)
	}
	return n, nil
}

// Bool returns whether a parameter is true. One without a value is true, and a missing one is false.
func (r *Request) Bool(name string) (bool, error) {
	if text := r.Params.Get(name); text != "" {
		b, err := strconv.ParseBool(text)
		if err != nil {
			return false, kvstore.Invalid(name, "must be true or false")
		}
		return b, nil
	}
	return r.Params.Has(name), nil
}

// Failure returns the text of a failure, or "" if the request reports none. Each of the boolean parameters in verdicts reports one
// even without a text, since many exceptions have no message.
func (r *Request) Failure(name string, verdicts ...string) (string, error) {
	text := r.Params.Get(name)
	failed := text != ""
	for _, verdict := range verdicts {
		isSet, err := r.Bool(verdict)
		if err != nil {
			return "", err
		}
		failed = failed || isSet
	}
	isVisible := func(c rune) bool { return !unicode.IsSpace(c) && !unicode.IsControl(c) }
	if failed && !strings.ContainsFunc(text, isVisible) {
		text = "the program has reported a failure without a reason"
	}
	return text, nil
}

// Duration returns a parameter that is a duration in [least, most], or otherwise if it is missing.
func (r *Request) Duration(name string, otherwise, least, most time.Duration) (time.Duration, error) {
	if !r.Params.Has(name) {
		return otherwise, nil
	}
	d, err := timeparse.ParseDuration(r.Params.Get(name))
	if err != nil || d < least || d > most {
		return 0, kvstore.Invalid(name, "must be a number of seconds or a duration such as 30s, from %v to %v", least, most)
	}
	return d, nil
}

// Time returns a parameter that is a time as in RFC 3339, or the zero time if it is missing.
func (r *Request) Time(name string) (time.Time, error) {
	if !r.Params.Has(name) {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, r.Params.Get(name))
	if err != nil {
		return t, kvstore.Invalid(name, "must be a time such as 2026-12-23T12:00:00Z")
	}
	return t, nil
}

// RevisionHeader contains the revision of the response to a long poll, which the next one passes as since.
const RevisionHeader = "Kvorum-Revision"

// ProxyVia is in the header Via of a response that a proxy has not served itself, but has passed to a member.
const ProxyVia = "1.1 kvorum-proxy"

// WaitMax is the longest wait of a long poll.
const WaitMax = 10 * time.Minute

// LongPoll returns the parameters since and wait. A request with since waits for a minute by default.
func (r *Request) LongPoll() (since int64, wait time.Duration, err error) {
	if since, err = r.Int("since", 0, 0, math.MaxInt64); err != nil {
		return 0, 0, err
	}
	wait, err = r.Duration("wait", time.Minute, 0, WaitMax)
	return since, wait, err
}
