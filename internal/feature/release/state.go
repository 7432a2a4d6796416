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

// Head is the value of state/head.
type Head struct {
	Current   int64  `json:"current"`
	Unwritten []Blob `json:"unwritten,omitempty"` // the pages of its changes, while several transactions write them

	// DriftOnly says that all releases so far only record edits. The first rollout adds such a release, even if it fails.
	DriftOnly bool `json:"drift_only,omitempty"`
}

// HasRelease reports whether a release of the folder has been promoted.
func (h Head) HasRelease() bool { return h.Current != 0 && !h.DriftOnly }

// Rollout is the value of state/rollout.
type Rollout struct {
	ID       int64    `json:"id,string"` // the publisher's lease; unlike a number, it is not reused after a restore
	Release  int64    `json:"release"`
	Changes  []Blob   `json:"changes"`
	Stages   []string `json:"stages"`
	Stage    int      `json:"stage"`    // counted from 1
	Round    int      `json:"round"`    // each increment asks the selected machines to confirm the candidate again
	Machines []string `json:"machines"` // the names of the selected machines, sorted

	// NameLists is the number of the stage's name lists. If it has any, the stored value of Machines is incomplete.
	NameLists int `json:"name_lists,omitempty"`
}

// State is the keys that machines follow, at one revision.
type State struct {
	Head
	Rollout *Rollout // nil if none is running
	Listing Listing  // what a Participant knows about its own machine

	Revision     int64
	HeadRevision int64 // an older copy of the folder may contain a part of a release

	LineageID lineage.ID // of the store from which a Participant has it; may be zero
}

// ReadState returns the latest state.
func (f Folder) ReadState(ctx context.Context) (State, error) {
	kvs, revision, err := f.Read(ctx, f.Key(StateKeys))
	if err != nil {
		return State{}, err
	}
	return stateOf(kvs, revision)
}

// ReadStateAt returns the state for a copy of the folder at a revision, or ErrStale if the store lacks that revision. The
// latest state might come from a restored store, which knows nothing of a release that the copy contains in part.
func (f Folder) ReadStateAt(ctx context.Context, revision int64) (State, error) {
	if err := CheckFolder(f.Prefix); err != nil {
		return State{}, err
	}
	request := txn.Prefix(f.Key(StateKeys))
	request.Revision = revision
	r, err := f.Store.WithCallTimeout(f.Timeout).KV.Range(ctx, request)
	switch {
	case kvstore.Is(err, rpctypes.ErrFutureRev), kvstore.Is(err, rpctypes.ErrCompacted):
		return State{}, ErrStale
	case err != nil:
		return State{}, err
	}
	return stateOf(r.Kvs, revision)
}

func stateOf(kvs []*mvccpb.KeyValue, revision int64) (State, error) {
	s := State{Revision: revision}
	for _, pair := range kvs {
		if err := s.Apply(&mvccpb.Event{Kv: pair}); err != nil {
			return State{}, err
		}
	}
	return s, nil
}

// Apply applies the event of a state key. Copies of s remain unchanged.
func (s *State) Apply(e *mvccpb.Event) error {
	var into any
	switch key := string(e.Kv.Key); {
	case strings.HasSuffix(key, Marker+HeadKey):
		s.Head, s.HeadRevision, into = Head{}, e.Kv.ModRevision, &s.Head
	case strings.HasSuffix(key, Marker+RolloutKey):
		s.Rollout, into = nil, &s.Rollout
	}
	if into == nil || e.Type == mvccpb.DELETE {
		return nil
	}
	return Decode(e.Kv, into)
}

// ExplainMissing returns ErrStale instead of an error from loading the changes of a state that may no longer be current.
// Their pages are deleted soon after the state stops naming them.
func (f Folder) ExplainMissing(ctx context.Context, s State, cause error) error {
	if !errors.Is(cause, ErrMissing) {
		return cause
	}
	if now, err := f.ReadState(ctx); err != nil || now.HeadRevision != s.HeadRevision || now.RolloutID() != s.RolloutID() {
		return ErrStale
	}
	return cause
}

// RolloutID returns the ID of the running rollout, or 0.
func (s State) RolloutID() int64 {
	if s.Rollout == nil {
		return 0
	}
	return s.Rollout.ID
}
