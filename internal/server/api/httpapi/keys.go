package httpapi

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	entriesMax     = 1000
	entriesDefault = 200
	previewMax     = 4 << 10
	previewDefault = 160
	valueMax       = 64 << 10 // bytes at which a value is truncated, unless the whole value is requested
	pageBytesMax   = 4 << 20  // a page ends with the entry that brings its keys and values to this size
)

// text returns bytes as a string if they are text, or else as they are.
func text(b string) (plain *string, coded []byte) {
	if utf8.ValidString(b) {
		return &b, nil
	}
	return nil, []byte(b)
}

// browser serves the routes that list, compare and convert keys.
type browser struct{ *member }

// reader reads keys from one view for one request.
type reader struct {
	*request
	view  *state.View
	keys  state.Keys
	spans []state.Span // the key ranges that the user may read

	times   remembered[int64]
	authors remembered[state.Author]
}

// remembered caches the times or authors of revisions for one response. Looking one up takes ten
// microseconds, and many revisions have the same.
type remembered[T any] []struct {
	from, until state.Revision
	value       T
}

func (k *remembered[T]) of(r state.Revision, find func(state.Revision) (T, state.Revision, error)) (value T, err error) {
	for _, one := range *k {
		if r >= one.from && r <= one.until {
			return one.value, nil
		}
	}
	value, until, err := find(r)
	*k = append(*k, struct {
		from, until state.Revision
		value       T
	}{r, until, value})
	return value, err
}

// read calls f with a reader at the revision that the request names, or at the newest one.
func read[T any](m *member, r *request, f func(*reader) (*T, error)) (*T, error) {
	at, err := r.revision("revision")
	if err != nil {
		return nil, err
	}
	hide, err := r.Bool("hide_internal")
	if err != nil {
		return nil, err
	}
	return state.Newest(m.backend.View(), func(v *state.View) (*T, error) {
		keys, err := v.Keys(at)
		if err != nil {
			return nil, err
		}
		access, err := m.gate.Auth.Access(r.ctx, v)
		if err != nil {
			return nil, err
		}
		spans, err := access.Readable()
		if err != nil {
			return nil, err
		}
		if hide && !strings.HasPrefix(r.Params.Get("prefix"), plan.InternalPrefix) {
			spans = withoutPrefix(spans, plan.InternalPrefix)
		}
		r.textBytes = 0
		return f(&reader{request: r, view: v, keys: keys, spans: spans})
	})
}

// withoutPrefix returns the parts of spans that lie outside a prefix, in the same order.
func withoutPrefix(spans []state.Span, prefix string) (parts []state.Span) {
	for _, s := range spans {
		inside, overlaps := s.Below(prefix)
		if !overlaps {
			parts = append(parts, s)
			continue
		}
		if bytes.Compare(s.Key, inside.Key) < 0 {
			parts = append(parts, state.Span{Key: s.Key, End: inside.Key})
		}
		if s.Contains(inside.End) {
			parts = append(parts, state.Span{Key: inside.End, End: s.End})
		}
	}
	return parts
}

// below returns the parts of a prefix that the user may read.
func (r *reader) below(prefix string) (parts []state.Span) {
	for _, s := range r.spans {
		if part, ok := s.Below(prefix); ok {
			parts = append(parts, part)
		}
	}
	return parts
}

// readsAll reports whether the user may read all keys.
func (r *reader) readsAll() bool {
	return len(r.spans) == 1 && len(r.spans[0].Key) == 0 && string(r.spans[0].End) == "\x00"
}

// mayRead refuses a key that the user may not read.
func (r *reader) mayRead(key string) error {
	for _, s := range r.spans {
		if s.Contains([]byte(key)) {
			return nil
		}
	}
	return fault.PermissionRefused
}

// made adds when and by which user a revision was made.
func (r *reader) made(i *apiclient.Entry, at state.Revision) (err error) {
	time, err := r.times.of(at, r.view.TimeOf)
	if err != nil {
		return err
	}
	i.Time = &health.Time{Time: milliseconds(time)}
	author, err := r.author(at)
	i.User = &author.User
	return err
}

func (r *reader) author(at state.Revision) (state.Author, error) {
	return r.authors.of(at, r.view.AuthorOf)
}

// milliseconds converts Unix milliseconds to a time. It maps 0 to the zero time.
func milliseconds(since1970 int64) time.Time {
	if since1970 == 0 {
		return time.Time{}
	}
	return time.UnixMilli(since1970)
}

// pair returns a key without its value.
func (r *reader) pair(key string, p state.Pair) (i apiclient.Entry, err error) {
	size := p.Size()
	i = apiclient.Entry{
		Revision: int64(p.Mod), CreateRevision: int64(p.Create), Version: p.Version,
		Lease: strconv.FormatUint(uint64(p.Lease), 16), Size: &size,
	}
	i.Key, i.KeyBase64 = text(key)
	if err = r.startText(len(key)); err != nil {
		return i, err
	}
	return i, r.made(&i, p.Mod)
}

// addValue sets the value of an entry, truncated to most bytes.
func (r *reader) addValue(i *apiclient.Entry, p state.Pair, most int) error {
	value, err := p.Value()
	if err != nil {
		return err
	}
	if i.Truncated = len(value) > most; i.Truncated {
		value = cut(value, most)
	}
	i.Value, i.ValueBase64 = text(string(value))
	return r.startText(len(value))
}

// cut truncates a value to most bytes or fewer, without splitting a UTF-8 character.
func cut(value []byte, most int) []byte {
	end := most
	for end > max(0, most-utf8.UTFMax) && !utf8.RuneStart(value[end]) {
		end--
	}
	if !utf8.RuneStart(value[end]) {
		end = most
	}
	return value[:end]
}

// full reports whether the response has reached its maximum size.
func (r *reader) full() bool { return r.textBytes >= pageBytesMax }

// level returns a list of keys. At an old revision it may have to look at all keys below the prefix,
// so it may have to wait.
func (r *reader) level(list func(string, []state.Span) (*state.Level, error), prefix string) (*state.Level, error) {
	whole, _ := state.Span{End: []byte{0}}.Below(prefix)
	done, err := r.gate.Reads.StartRead(r.ctx, r.view.Large(&pb.RangeRequest{Key: whole.Key, RangeEnd: whole.End, Revision: int64(r.keys.Revision), CountOnly: true}))
	if err != nil {
		return nil, err
	}
	defer done()
	return list(prefix, r.spans)
}

// page returns the page of a level that a request names, with the beginnings of values unless
// preview is negative.
func (r *reader) page(l *state.Level, preview int) (*apiclient.KeyPage, error) {
	limit, err := r.number("limit", entriesDefault, 1, entriesMax)
	if err != nil {
		return nil, err
	}
	offset, err := r.number("offset", 0, 0, math.MaxInt32)
	if err != nil {
		return nil, err
	}
	p := &apiclient.KeyPage{Revision: int64(l.Revision), Total: l.Len(), Keys: l.Keys, Offset: offset, Entries: []apiclient.Entry{}}
	if r.Params.Has("around") {
		index := l.Find(r.Params.Get("around"))
		p.Index, p.Offset = &index, index/limit*limit
	}
	entries, err := l.Page(p.Offset, limit)
	for _, e := range entries {
		if r.full() {
			break
		}
		i, err := r.entry(e, preview)
		if err != nil {
			return nil, err
		}
		p.Entries = append(p.Entries, i)
	}
	return p, err
}

// entry returns an entry of a level.
func (r *reader) entry(e state.LevelEntry, preview int) (i apiclient.Entry, err error) {
	if e.Folder {
		i = apiclient.Entry{Folder: true, Keys: e.Keys}
		i.Key, i.KeyBase64 = text(e.Key)
		err = r.startText(len(e.Key))
	} else if i, err = r.pair(e.Key, e.Pair); err == nil && preview >= 0 {
		err = r.addValue(&i, e.Pair, preview)
	}
	i.Name, i.NameBase64 = text(e.Key[len(r.Params.Get("prefix")):])
	return i, err
}

// ls lists one level.
func (b browser) ls(r *request) (*apiclient.KeyPage, error) {
	folder := r.Params.Get("prefix")
	if folder != "" && !strings.HasSuffix(folder, "/") {
		return nil, kvstore.Invalid("prefix", "must be empty or end with a slash")
	}
	return read(b.member, r, func(r *reader) (*apiclient.KeyPage, error) {
		l, err := r.level(r.keys.Level, folder)
		if err != nil {
			return nil, err
		}
		return r.page(l, -1)
	})
}

// listKeys lists keys at any depth with the beginnings of their values.
func (b browser) listKeys(r *request) (*apiclient.KeyPage, error) {
	preview, err := r.number("preview", previewDefault, 0, previewMax)
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.KeyPage, error) {
		l, err := r.level(r.keys.Below, r.Params.Get("prefix"))
		if err != nil {
			return nil, err
		}
		return r.page(l, preview)
	})
}

// search looks for a text in keys and values for a limited time.
func (b browser) search(r *request) (*apiclient.SearchPage, error) {
	if r.Params.Get("text") == "" {
		return nil, kvstore.Invalid("text", "is missing")
	}
	limit, err := r.number("limit", entriesDefault, 1, entriesMax)
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.SearchPage, error) {
		l, err := r.level(r.keys.Below, r.Params.Get("prefix"))
		if err != nil {
			return nil, err
		}
		response := &apiclient.SearchPage{Revision: int64(l.Revision), Keys: l.Keys, Entries: []apiclient.Entry{}}
		found, searched, next, err := r.matches(l, limit)
		if err != nil {
			return nil, err
		}
		for n, e := range found {
			if r.full() {
				next = found[n-1].Key
				break
			}
			i, err := r.entry(e, previewDefault)
			if err != nil {
				return nil, err
			}
			response.Entries = append(response.Entries, i)
		}
		response.Searched = searched
		if next != "" {
			response.Next, response.NextBase64 = text(next)
		}
		return response, nil
	})
}

const (
	searchTime = 500 * time.Millisecond // how long one request may search
	searchStep = 500                    // keys that are looked up together
)

// matches returns at most limit keys that contain the text that a request names, how many keys were
// searched, and after which one to continue, or "" at the end.
func (r *reader) matches(l *state.Level, limit int) (found []state.LevelEntry, searched int, next string, err error) {
	ignoreCase, err := r.Bool("ignore_case")
	if err != nil {
		return nil, 0, "", err
	}
	done, err := r.gate.Reads.StartRead(r.ctx, true)
	if err != nil {
		return nil, 0, "", err
	}
	defer done()
	fold := func(b []byte) []byte { return b }
	if ignoreCase {
		fold = bytes.ToLower
	}
	wanted := fold([]byte(r.Params.Get("text")))
	from, end := 0, time.Now().Add(searchTime)
	if r.Params.Has("after") {
		from = l.Find(r.Params.Get("after") + "\x00")
	}
	for {
		entries, err := l.Page(from+searched, searchStep)
		if err != nil || len(entries) == 0 {
			return found, searched, "", err
		}
		for _, e := range entries {
			value, err := e.Pair.Value()
			if err != nil {
				return nil, 0, "", err
			}
			if bytes.Contains(fold([]byte(e.Key)), wanted) || bytes.Contains(fold(value), wanted) {
				found = append(found, e)
			}
			searched++
			if len(found) == limit || time.Now().After(end) {
				return found, searched, e.Key, nil
			}
		}
	}
}
