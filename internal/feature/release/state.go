package release

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// head is the value of state/head.
type head struct {
	Current   int64  `json:"current"`
	Unwritten []blob `json:"unwritten,omitempty"` // the pages of its changes, while several transactions write them

	// DriftOnly says that all releases so far only record edits. The first rollout adds such a release, even if it fails.
	DriftOnly bool `json:"drift_only,omitempty"`
}

// hasRelease reports whether a release of the folder has been promoted.
func (h head) hasRelease() bool { return h.Current != 0 && !h.DriftOnly }

// rollout is the value of state/rollout.
type rollout struct {
	ID       int64    `json:"id,string"` // the publisher's lease; unlike a number, it is not reused after a restore
	Release  int64    `json:"release"`
	Changes  []blob   `json:"changes"`
	Stages   []string `json:"stages"`
	Stage    int      `json:"stage"`    // counted from 1
	Round    int      `json:"round"`    // each increment asks the selected machines to confirm the candidate again
	Machines []string `json:"machines"` // the names of the selected machines, sorted

	// NameLists is the number of the stage's name lists. If it has any, the stored value of Machines is incomplete.
	NameLists int `json:"name_lists,omitempty"`
}

// state is the keys that machines follow, at one revision.
type state struct {
	head
	rollout *rollout // nil if none is running
	listing listing  // what a Participant knows about its own machine

	revision     int64
	headRevision int64 // an older copy of the folder may contain a part of a release

	lineageID lineage.ID // of the store from which a Participant has it; may be zero
}

func (f Folder) readState(ctx context.Context) (state, error) {
	kvs, revision, err := f.read(ctx, f.key(stateKeys))
	if err != nil {
		return state{}, err
	}
	return stateOf(kvs, revision)
}

// readStateAt returns the state for a copy of the folder at a revision, or ErrStale if the store lacks that revision. The
// latest state might come from a restored store, which knows nothing of a release that the copy contains in part.
func (f Folder) readStateAt(ctx context.Context, revision int64) (state, error) {
	if err := CheckFolder(f.Prefix); err != nil {
		return state{}, err
	}
	request := txn.Prefix(f.key(stateKeys))
	request.Revision = revision
	r, err := f.Store.WithCallTimeout(f.Timeout).KV.Range(ctx, request)
	switch {
	case kvstore.Is(err, rpctypes.ErrFutureRev), kvstore.Is(err, rpctypes.ErrCompacted):
		return state{}, ErrStale
	case err != nil:
		return state{}, err
	}
	return stateOf(r.Kvs, revision)
}

func stateOf(kvs []*mvccpb.KeyValue, revision int64) (state, error) {
	s := state{revision: revision}
	for _, pair := range kvs {
		if err := s.apply(&mvccpb.Event{Kv: pair}); err != nil {
			return state{}, err
		}
	}
	return s, nil
}

// apply applies the event of a state key. Copies of s remain unchanged.
func (s *state) apply(e *mvccpb.Event) error {
	var into any
	switch key := string(e.Kv.Key); {
	case strings.HasSuffix(key, marker+headKey):
		s.head, s.headRevision, into = head{}, e.Kv.ModRevision, &s.head
	case strings.HasSuffix(key, marker+rolloutKey):
		s.rollout, into = nil, &s.rollout
	}
	if into == nil || e.Type == mvccpb.DELETE {
		return nil
	}
	return decode(e.Kv, into)
}

// explainMissing returns ErrStale instead of an error from loading the changes of a state that may no longer be current.
// Their pages are deleted soon after the state stops naming them.
func (f Folder) explainMissing(ctx context.Context, s state, cause error) error {
	if !errors.Is(cause, errMissing) {
		return cause
	}
	if now, err := f.readState(ctx); err != nil || now.headRevision != s.headRevision || now.rolloutID() != s.rolloutID() {
		return ErrStale
	}
	return cause
}

func (s state) rolloutID() int64 {
	if s.rollout == nil {
		return 0
	}
	return s.rollout.ID
}
