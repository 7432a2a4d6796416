package apiclient

import (
	"encoding/json"
	"iter"
	"net/url"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// Getter sends a GET request to a path below /api/v1/ and decodes the response, which it also returns as it is. Its
// methods are the typed requests for the history of keys.
type Getter func(path string, query url.Values, into any) (json.RawMessage, error)

// VersionPage is the response to GET history.
type VersionPage struct {
	Compacted int64   `json:"compacted" doc:"The revision of the last compaction, or 0."`
	More      bool    `json:"more"`
	Versions  []Entry `json:"versions" doc:"Newest first."`
}

// DeletedPage is the response to GET deleted.
type DeletedPage struct {
	Revision int64   `json:"revision"`
	More     bool    `json:"more"`
	Changes  []Entry `json:"changes" doc:"Newest first."`
}

// RareChanges is the response to GET rare.
type RareChanges struct {
	Changes []Entry `json:"changes" doc:"Newest first."`
}

// DiffPage is the response to GET diff.
type DiffPage struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	Continuation
	Changes []DiffEntry `json:"changes"`
}

// DiffEntry is a key that differs between two revisions.
type DiffEntry struct {
	Named
	From *Entry `json:"from" doc:"Null if the key did not exist."`
	To   *Entry `json:"to" doc:"Null if the key did not exist."`
}

// Moment is the response to GET revision.
type Moment struct {
	Revision int64       `json:"revision"`
	Time     health.Time `json:"time"`
}

// Version is the Entry of a version as commands use and print it: missing fields are zero.
type Version struct {
	Revision    int64     `json:"revision"`
	Type        string    `json:"type"`
	Time        time.Time `json:"time"`
	User        string    `json:"user"`
	Lease       string    `json:"lease"`
	Expires     bool      `json:"expires,omitempty"` // the key has a TTL of the v2 API
	Size        int       `json:"size"`
	Value       *string   `json:"value,omitempty"`
	ValueBase64 []byte    `json:"value_base64,omitempty"`
}

// versionOf returns nil if e is nil.
func versionOf(e *Entry) *Version {
	if e == nil {
		return nil
	}
	return &Version{
		Revision: e.Revision, Type: e.Type, Time: orZero(e.Time).Time, User: orZero(e.User), Lease: e.Lease,
		Expires: e.Expires, Size: orZero(e.Size), Value: e.Value, ValueBase64: e.ValueBase64,
	}
}

func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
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

// Difference is a DiffEntry as commands use and print it. A side is nil if the key did not exist.
type Difference struct {
	Named
	From *Version `json:"from"`
	To   *Version `json:"to"`
}

// RevisionAt returns the revision at a time in RFC 3339, or at a duration before now.
func (get Getter) RevisionAt(at string) (int64, error) {
	var found Moment
	_, err := get("revision", url.Values{"at": {at}}, &found)
	return found.Revision, err
}

// History is the last versions of a key, newest first.
type History struct {
	Versions []Version
	More     bool
	Raw      json.RawMessage // the undecoded response
}

// History returns at most limit versions of a key.
func (get Getter) History(key string, limit int) (h History, err error) {
	var page VersionPage
	h.Raw, err = get("history", url.Values{"key": {key}, "limit": {strconv.Itoa(limit)}}, &page)
	for _, e := range page.Versions {
		h.Versions = append(h.Versions, *versionOf(&e))
	}
	h.More = page.More
	return h, err
}

// Deleted returns at most limit deleted keys with a prefix, newest first, and whether there are more.
func (get Getter) Deleted(prefix string, limit int) (changes []Change, more bool, err error) {
	var page DeletedPage
	_, err = get("deleted", url.Values{"prefix": {prefix}, "limit": {strconv.Itoa(limit)}}, &page)
	changes = make([]Change, len(page.Changes))
	for i, e := range page.Changes {
		changes[i] = Change{*versionOf(&e), Named{e.Key, e.KeyBase64}}
	}
	return changes, page.More, err
}

// Diff yields the keys with a prefix that differ between two revisions, in order. If to is 0, it is the newest.
func (get Getter) Diff(prefix string, from, to int64) iter.Seq2[Difference, error] {
	return func(yield func(Difference, error) bool) {
		query := url.Values{"prefix": {prefix}, "from": {strconv.FormatInt(from, 10)}, "full": {"true"}}
		for to := to; ; {
			if to > 0 {
				query.Set("to", strconv.FormatInt(to, 10))
			}
			var page DiffPage
			if _, err := get("diff", query, &page); err != nil {
				yield(Difference{}, err)
				return
			}
			for _, d := range page.Changes {
				if !yield(Difference{d.Named, versionOf(d.From), versionOf(d.To)}, nil) {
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
