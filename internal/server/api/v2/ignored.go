package v2

import (
	"mime"
	"net/http"
)

// rejectIgnoredBody rejects a write whose body is not a form, unless the query says what to write. etcd ignores such
// a body, and empties the key. That happens with "curl -T", and with fetch, which sends text as text/plain.
func rejectIgnoredBody(method string, f form, contentType string, body []byte) *refusal {
	bodyless := method != http.MethodPut && method != http.MethodPost
	if len(body) == 0 || contentType == formType || bodyless {
		return nil
	}
	if parsed, _, _ := mime.ParseMediaType(contentType); parsed == formType {
		return nil
	}
	for _, name := range [...]string{"value", "dir", "refresh"} {
		if _, ok := f.get(name); ok {
			return nil
		}
	}
	return &refusal{code: invalidForm, cause: "the body must be a form with the content type " + formType +
		"; to send a file with curl, use --data-urlencode value@FILE"}
}
