package apiclient

import (
	"encoding/json"
	"iter"
	"net/url"
	"strconv"
	"time"
)

// Getter sends a GET request to a path below /api/v1/ and decodes the response, which it also returns as it is. Its
// methods are the typed requests for the history of keys.
type Getter func(path string, query url.Values, into any) (json.RawMessage, error)

// Version is a version of a key.
type Version struct {
	Revision    int64     `json:"revision"`
	Type        string    `json:"type"`
	Time        time.Time `json:"time"`
	User        string    `json:"user"`
	Lease       string    `json:"lease"`
	Expires     bool      `json:"expires,omitempty"` // it has a TTL of the v2 API
	Size        int       `json:"size"`
	Value       *string   `json:"value,omitempty"`
	ValueBase64 []byte    `json:"value_base64,omitempty"`
}

// Bytes returns the value.
func (v *Version) Bytes() []byte {
	if v.Value != nil {
		return []byte(*v.Value)
	}
	return v.ValueBase64
}

// Named is the name of a key.
type Named struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 []byte  `json:"key_base64,omitempty"`
}

// Name returns the name, whether or not it is UTF-8.
func (n Named) Name() string {
	if n.Key != nil {
		return *n.Key
	}
	return string(n.KeyBase64)
}

// Change is a version of a key, with its name.
type Change struct {
	Version
	Named
}

// Difference is a key that differs between two revisions. A side is nil if the key did not exist.
type Difference struct {
	Named
	From *Version `json:"from"`
	To   *Version `json:"to"`
}

// RevisionAt returns the revision at a time in RFC 3339, or at a duration before now.
func (get Getter) RevisionAt(at string) (int64, error) {
	var found struct{ Revision int64 }
	_, err := get("revision", url.Values{"at": {at}}, &found)
	return found.Revision, err
}

// History is the last versions of a key, newest first.
type History struct {
	Versions []Version
	More     bool
	Raw      json.RawMessage `json:"-"`
}

// History returns at most limit versions of a key.
func (get Getter) History(key string, limit int) (h History, err error) {
	raw, err := get("history", url.Values{"key": {key}, "limit": {strconv.Itoa(limit)}}, &h)
	h.Raw = raw
	return h, err
}

// Deleted returns at most limit deleted keys with a prefix, newest first, and whether there are more.
func (get Getter) Deleted(prefix string, limit int) (changes []Change, more bool, err error) {
	var found struct {
		Changes []Change
		More    bool
	}
	_, err = get("deleted", url.Values{"prefix": {prefix}, "limit": {strconv.Itoa(limit)}}, &found)
	return found.Changes, found.More, err
}

// Diff yields the keys with a prefix that differ between two revisions, in order. If to is 0, it is the newest.
func (get Getter) Diff(prefix string, from, to int64) iter.Seq2[Difference, error] {
	return func(yield func(Difference, error) bool) {
		query := url.Values{"prefix": {prefix}, "from": {strconv.FormatInt(from, 10)}, "full": {"true"}}
		for to := to; ; {
			if to > 0 {
				query.Set("to", strconv.FormatInt(to, 10))
			}
			var page struct {
				To         int64
				Next       *string
				NextBase64 []byte `json:"next_base64"`
				Changes    []Difference
			}
			if _, err := get("diff", query, &page); err != nil {
				yield(Difference{}, err)
				return
			}
			for _, d := range page.Changes {
				if !yield(d, nil) {
					return
				}
			}
			if page.Next == nil && page.NextBase64 == nil {
				return
			}
			to = page.To // all pages are of the same revision
			query.Set("after", Named{page.Next, page.NextBase64}.Name())
		}
	}
}
