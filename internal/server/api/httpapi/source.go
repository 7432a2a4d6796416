package httpapi

import (
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lists"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	bodyBytesMax      = 8 << 20  // body limit for syntax checks, plans and exports
	smallBodyBytesMax = 4 << 10  // body limit for logins and revocations
	sourceBytesMax    = 32 << 20 // limit on the keys and values that one plan or export loads
	sourceKeyBytes    = 128      // counted for each key, besides its name and value
)

var (
	errBodyTooLarge = invalid("the request is larger than %d MiB or %d keys: use the kvorum command", bodyBytesMax>>20, lists.ElementsMax)
	errTooManyKeys  = invalid("the keys and values exceed %d MiB: use the kvorum command", sourceBytesMax>>20)
)

// namesOf returns the selected keys in order, each once.
func namesOf(s apiclient.Selection) []string {
	names := make([]string, len(s.Keys))
	for i, key := range s.Keys {
		names[i] = string(key)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// A source supplies package plan with the keys that the user may read.
type source struct {
	*reader
	loaded int // bytes loaded so far; see sourceBytesMax
}

// readSource calls f with a source at a revision; 0 is the newest. The read is linearizable. It holds the slot for
// large responses, which bounds the memory of concurrent requests.
func readSource[T any](m *member, r *request, revision int64, f func(*source) (*T, error)) (*T, error) {
	if _, err := m.gate.Reads.View(r.ctx, true); err != nil {
		return nil, err
	}
	if err := r.takeTextSlot(); err != nil {
		return nil, err
	}
	return read(m, r, func(r *reader) (_ *T, err error) {
		if r.keys, err = r.view.Keys(revision); err != nil {
			return nil, err
		}
		return f(&source{reader: r})
	})
}

// load returns a key with its value, or the zero value if it does not exist.
func (s *source) load(keys state.Keys, name string) (k plan.Key, err error) {
	pair := keys.Get([]byte(name))
	if !pair.Exists() {
		return k, nil
	}
	if s.loaded += sourceKeyBytes + len(name) + pair.Size(); s.loaded > sourceBytesMax {
		return k, errTooManyKeys
	}
	k = keyOf(keys, name, pair)
	k.Value, err = pair.Value()
	return k, err
}

func keyOf(keys state.Keys, name string, pair state.Pair) plan.Key {
	return plan.Key{Name: name, Revision: int64(pair.Mod), Lease: pair.Lease, Expires: state.Expires(keys, []byte(name))}
}

// visit calls f for the readable keys with a prefix after a given one, with their versions at from and in keys,
// until f returns false.
func (s *source) visit(from, keys state.Keys, prefix, after string, f func(*state.Difference) bool) (err error) {
	more, visited := true, 0
	for _, part := range s.below(prefix) {
		keys.Differences(part, after, from.Revision, func(d *state.Difference) bool {
			if visited++; visited%1000 == 0 {
				err = s.ctx.Err()
			}
			more = err == nil && f(d)
			return more
		})
		if !more {
			return err
		}
	}
	return checkKept(from)
}

// checkKept returns an error if a compaction may have removed versions while they were read.
func checkKept(keys state.Keys) error {
	if keys.Overtaken() {
		return fault.Compacted
	}
	return nil
}

// walk yields the readable keys with a prefix after a given one. withValue selects those whose values are loaded.
func (s *source) walk(keys state.Keys, prefix, after string, withValue func(key string) bool) plan.Keys {
	return func(yield func(plan.Key, error) bool) {
		err := s.visit(keys, keys, prefix, after, func(d *state.Difference) bool {
			switch {
			case d.To.Revision == 0:
				return true
			case !withValue(d.Key):
				return yield(keyOf(keys, d.Key, d.To.Pair), nil)
			}
			k, err := s.load(keys, d.Key)
			return yield(k, err) && err == nil
		})
		if err != nil {
			yield(plan.Key{}, err)
		}
	}
}

// named yields those of the given keys that exist. It fails at one that the user may not read.
func (s *source) named(keys state.Keys, names []string) plan.Keys {
	return func(yield func(plan.Key, error) bool) {
		for _, name := range names {
			k, err := plan.Key{}, s.mayRead(name)
			if err == nil {
				k, err = s.load(keys, name)
			}
			reported := err != nil || k.Exists()
			if reported && (!yield(k, err) || err != nil) {
				return
			}
		}
		if err := checkKept(keys); err != nil {
			yield(plan.Key{}, err)
		}
	}
}

// selected yields the keys of a selection with their values.
func (s *source) selected(keys state.Keys, chosen apiclient.Selection) plan.Keys {
	if chosen.Keys == nil {
		return s.walk(keys, string(chosen.Prefix), "", func(string) bool { return true })
	}
	names := namesOf(chosen)
	if slices.ContainsFunc(names, func(name string) bool { return !strings.HasPrefix(name, string(chosen.Prefix)) }) {
		return func(yield func(plan.Key, error) bool) { yield(plan.Key{}, invalid("all keys must begin with prefix")) }
	}
	return s.named(keys, names)
}

// changed yields the keys of a selection whose versions differ between two revisions.
func (s *source) changed(from, to state.Keys, chosen apiclient.Selection) plan.Differences {
	return func(yield func(plan.Difference, error) bool) {
		compare := func(name string) bool {
			if from.Get([]byte(name)).Mod == to.Get([]byte(name)).Mod {
				return true
			}
			d, err := plan.Difference{Name: name}, error(nil)
			if d.From, err = s.load(from, name); err == nil {
				d.To, err = s.load(to, name)
			}
			return yield(d, err) && err == nil
		}
		var err error
		if chosen.Keys == nil {
			err = s.visit(from, to, string(chosen.Prefix), "", func(d *state.Difference) bool {
				return d.From.Revision == d.To.Revision || compare(d.Key)
			})
		} else {
			for _, name := range namesOf(chosen) {
				if err = s.mayRead(name); err != nil {
					break
				} else if !compare(name) {
					return
				}
			}
			if err == nil {
				err = checkKept(from)
			}
		}
		if err != nil {
			yield(plan.Difference{}, err)
		}
	}
}
