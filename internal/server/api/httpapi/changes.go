package httpapi

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

const (
	versionsDefault = 50
	deletedMax      = 10_000 // maximum offset + limit when listing deleted keys
	diffTime        = 500 * time.Millisecond
)

// version returns a version of a key with its value.
func (r *reader) version(v state.Version, valueBytes int) (i apiclient.Entry, err error) {
	if v.Deleted {
		i = apiclient.Entry{Revision: int64(v.Revision), Type: "deleted"}
		author, err := r.author(v.Revision)
		if err != nil {
			return i, err
		}
		if author.Expired {
			i.Type = "expired"
		}
		return i, r.made(&i, v.Revision)
	}
	if i, err = r.pair(v.Key, v.Pair); err != nil {
		return i, err
	}
	i.Key, i.KeyBase64 = nil, nil
	i.Type = "changed"
	if v.Pair.Version == 1 {
		i.Type = "created"
	}
	return i, r.addValue(&i, v.Pair, valueBytes)
}

// valueBytes returns the size at which values are cut.
func (r *request) valueBytes() (int, error) {
	full, err := r.Bool("full")
	if full {
		return math.MaxInt, err
	}
	return valueMax, err
}

// history lists the versions of a key, the newest first.
func (b browser) history(r *request) (*apiclient.VersionPage, error) {
	key, before, limit, err := r.Params.Get("key"), int64(0), 0, error(nil)
	if key == "" {
		return nil, kvstore.Invalid("key", "is missing")
	}
	if before, err = r.revision("before"); err != nil {
		return nil, err
	}
	if limit, err = r.number("limit", versionsDefault, 1, entriesMax); err != nil {
		return nil, err
	}
	valueBytes, err := r.valueBytes()
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.VersionPage, error) {
		response := &apiclient.VersionPage{Compacted: max(0, int64(r.view.Compacted)), Versions: []apiclient.Entry{}}
		if err := r.mayRead(key); err != nil {
			return nil, err
		}
		if before > 0 { // the newest of many versions need not be visited
			r.keys = r.keys.At(min(r.view.Revision, max(state.Revision(before)-1, r.view.Compacted)))
		}
		for v := range r.keys.Versions([]byte(key)) {
			if before > 0 && int64(v.Revision) >= before {
				continue
			}
			if len(response.Versions) == limit || r.full() {
				response.More = true
				break
			}
			i, err := r.version(v, valueBytes)
			if err != nil {
				return nil, err
			}
			response.Versions = append(response.Versions, i)
		}
		return response, nil
	})
}

// deleted lists the keys that were deleted and do not exist at a revision, the last one first.
func (b browser) deleted(r *request) (*apiclient.DeletedPage, error) {
	limit, err := r.number("limit", entriesDefault, 1, entriesMax)
	if err != nil {
		return nil, err
	}
	offset, err := r.number("offset", 0, 0, deletedMax-limit)
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.DeletedPage, error) {
		response := &apiclient.DeletedPage{Revision: int64(r.keys.Revision), Changes: []apiclient.Entry{}}
		done, err := b.gate.Reads.StartRead(r.ctx, true)
		if err != nil {
			return nil, err
		}
		wanted := strings.ToLower(r.Params.Get("text"))
		matches := func(key string) bool { return wanted == "" || strings.Contains(strings.ToLower(key), wanted) }
		var found []state.Version
		for _, part := range r.below(r.Params.Get("prefix")) {
			found = append(found, r.keys.Deleted(part, r.keys.Revision+1, offset+limit+1, matches)...)
		}
		done() // values may wait for another slot
		slices.SortFunc(found, func(a, b state.Version) int {
			return cmp.Or(cmp.Compare(b.Revision, a.Revision), cmp.Compare(a.Key, b.Key))
		})
		for _, v := range found[min(offset, len(found)):] {
			if len(response.Changes) == limit || r.full() {
				response.More = true
				break
			}
			i, err := r.change(v)
			if err != nil {
				return nil, err
			}
			response.Changes = append(response.Changes, i)
		}
		return response, nil
	})
}

// rare lists the last changes that are probably made by people. It omits internal keys unless the
// prefix selects them.
func (b browser) rare(r *request) (*apiclient.RareChanges, error) {
	limit, err := r.number("limit", 20, 1, 100)
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.RareChanges, error) {
		response := &apiclient.RareChanges{Changes: []apiclient.Entry{}}
		parts := r.below(r.Params.Get("prefix"))
		wantsInternal := strings.HasPrefix(r.Params.Get("prefix"), plan.InternalPrefix)
		for _, c := range b.backend.RareChanges() {
			if len(response.Changes) == limit || r.full() {
				break
			}
			if !wantsInternal && strings.HasPrefix(c.Key, plan.InternalPrefix) {
				continue
			}
			visible := slices.ContainsFunc(parts, func(s state.Span) bool { return s.Contains([]byte(c.Key)) })
			if !visible || c.Revision > r.view.Revision || c.Revision < r.view.Compacted {
				continue
			}
			for v := range r.keys.At(c.Revision).Versions([]byte(c.Key)) {
				i, err := r.change(v)
				if err != nil {
					return nil, err
				}
				if deletesLeasedKey(i) {
					break
				}
				if r.readsAll() { // others must not learn of changes that they may not see
					i.More = c.More
				}
				response.Changes = append(response.Changes, i)
				break
			}
		}
		return response, nil
	})
}

// deletesLeasedKey reports whether a change deletes a key that had a lease, as releasing a lock does.
// RareChanges includes such deletions because it does not read previous versions from disk.
func deletesLeasedKey(change apiclient.Entry) bool {
	hadLease := change.Previous != nil && change.Previous.Lease != "0"
	return change.Type == "expired" || (change.Type == "deleted" && hadLease)
}

// change returns a version with its key and the version before.
func (r *reader) change(v state.Version) (i apiclient.Entry, err error) {
	if i, err = r.version(v, valueMax); err == nil {
		i.Key, i.KeyBase64 = text(v.Key)
		i.Previous, err = r.previous(v)
	}
	return i, err
}

// previous returns the version that another one has replaced, or nil if it did not exist or is
// compacted.
func (r *reader) previous(of state.Version) (*apiclient.Entry, error) {
	for v := range r.keys.At(of.Revision).Versions([]byte(of.Key)) {
		if v.Revision < of.Revision {
			if v.Deleted {
				return nil, nil
			}
			i, err := r.version(v, valueMax)
			return &i, err
		}
	}
	return nil, nil
}

// diff lists the keys that differ between two revisions. It searches for a limited time.
func (b browser) diff(r *request) (*apiclient.DiffPage, error) {
	from, err := r.revision("from")
	if err != nil {
		return nil, err
	}
	if from == 0 {
		return nil, kvstore.Invalid("from", "is missing")
	}
	to, err := r.revision("to")
	if err != nil {
		return nil, err
	}
	limit, err := r.number("limit", entriesDefault, 1, entriesMax)
	if err != nil {
		return nil, err
	}
	valueBytes, err := r.valueBytes()
	if err != nil {
		return nil, err
	}
	return read(b.member, r, func(r *reader) (*apiclient.DiffPage, error) {
		before, err := r.view.Keys(from)
		if err == nil && to > 0 {
			r.keys, err = r.view.Keys(to)
		}
		if err != nil {
			return nil, err
		}
		response := &apiclient.DiffPage{From: from, To: int64(r.keys.Revision), Changes: []apiclient.DiffEntry{}}

		found, next, err := b.differences(r, before.Revision, limit)
		if err != nil {
			return nil, err
		}
		if before.Overtaken() || r.keys.Overtaken() {
			return nil, fault.Compacted
		}
		for i, d := range found {
			if r.full() {
				next = found[i-1].Key
				break
			}
			var one apiclient.DiffEntry
			one.Key, one.KeyBase64 = text(d.Key)
			if one.From, err = r.side(before, d.From, valueBytes); err == nil {
				one.To, err = r.side(r.keys, d.To, valueBytes)
			}
			if err != nil {
				return nil, err
			}
			response.Changes = append(response.Changes, one)
		}
		if next != "" {
			response.Next, response.NextBase64 = text(next)
		}
		return response, nil
	})
}

// side returns one side of a difference, or nil for a key that did not exist.
func (r *reader) side(keys state.Keys, v state.Version, valueBytes int) (*apiclient.Entry, error) {
	if v.Revision == 0 {
		return nil, nil
	}
	i, err := r.version(v, valueBytes)
	i.Expires = state.Expires(keys, []byte(v.Key))
	return &i, err
}

// differences returns at most limit keys that differ, and after which key to continue, or "" at
// the end.
func (b browser) differences(r *reader, from state.Revision, limit int) (found []state.Difference, next string, err error) {
	done, err := b.gate.Reads.StartRead(r.ctx, true)
	if err != nil {
		return nil, "", err
	}
	defer done()
	end, visited := time.Now().Add(diffTime), 0
	for _, part := range r.below(r.Params.Get("prefix")) {
		r.keys.Differences(part, r.Params.Get("after"), from, func(d *state.Difference) bool {
			if d.From.Revision != d.To.Revision {
				found = append(found, *d)
			}
			if visited++; len(found) == limit || (visited%1000 == 0 && time.Now().After(end)) {
				next = d.Key
			}
			return next == ""
		})
		if next != "" {
			break
		}
	}
	return found, next, nil
}

// tooEarly returns the error for a time before the history.
func tooEarly(view *state.View) error {
	began, _, err := view.TimeOf(max(1, view.Compacted))
	if err != nil {
		return err
	}
	if began == 0 {
		return status.Error(codes.OutOfRange, "kvorum: no revision is known for that time")
	}
	remedy := "choose a later time"
	if view.Compacted > 1 {
		remedy += "; earlier revisions were compacted, and are only in backups"
	}
	return status.Errorf(codes.OutOfRange, "kvorum: the history begins at %s: %s",
		milliseconds(began).UTC().Format(time.RFC3339Nano), remedy)
}

// revision returns the revision at a time, or the time of a revision.
func (b browser) revision(r *request) (*apiclient.Moment, error) {
	of, err := r.revision("of")
	if err != nil {
		return nil, err
	}
	view := b.backend.View()
	if r.Params.Has("at") == (of != 0) {
		return nil, invalid("either at or of is required")
	}
	if of == 0 {
		moment, err := timeOrAge(r.Params.Get("at"), time.Now())
		if err != nil {
			return nil, err
		}
		earliest, found, err := state.Clock{View: view, Now: time.Now().UnixMilli()}.RevisionsAt(moment.UnixMilli())
		if err != nil {
			return nil, err
		}
		if found == 0 || found < view.Compacted {
			return nil, tooEarly(view)
		}
		if earliest != found {
			return nil, status.Errorf(codes.OutOfRange, "kvorum: that time is ambiguous, because the leader's clock was "+
				"set back: choose a revision from %d to %d instead", max(earliest, view.Compacted, 1), found)
		}
		of = int64(found)
	} else if err := view.Check(of); err != nil {
		return nil, err
	}
	made, _, err := view.TimeOf(state.Revision(of))
	return &apiclient.Moment{Revision: of, Time: health.Time{Time: milliseconds(made)}}, err
}

// timeOrAge parses a time as in RFC 3339, or a duration back from now.
func timeOrAge(text string, now time.Time) (time.Time, error) {
	if age, err := timeparse.ParseWithUnit(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, kvstore.Invalid("at", "must be a time such as 2026-12-23T12:00:00Z, or a duration such as 10m")
	}
	return t, nil
}

// events lists what happened to the cluster, the last first.
func (mon *monitor) events(*request) (*apiclient.Events, error) {
	response := &apiclient.Events{Events: []apiclient.Event{}}
	for _, e := range slices.Backward(mon.backend.View().ClusterEvents()) {
		response.Events = append(response.Events, apiclient.Event{
			Time: health.Time{Time: milliseconds(e.Time)}, Kind: e.Kind, Title: e.Title, Text: e.Text,
		})
	}
	return response, nil
}
