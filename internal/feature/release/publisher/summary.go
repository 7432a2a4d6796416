package publisher

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// Summarize describes a folder, except for its machines. last returns the last key with a prefix, or nil.
func Summarize(folder string, last func(prefix string) *mvccpb.KeyValue) Listed {
	var s release.State
	for _, name := range []string{release.HeadKey, release.RolloutKey} {
		if pair := last(Folder{Prefix: folder}.Key(name)); pair != nil {
			_ = s.Apply(&mvccpb.Event{Kv: pair}) // the folder's own page reports a damaged key
		}
	}
	l := Listed{Folder: folder, Abandoned: release.Abandoned(folder, last), Current: s.Current}
	l.Staged = last(Folder{Prefix: folder}.Key(release.StagesKey)) != nil
	if s.Rollout != nil {
		l.Rollout = s.Rollout.Release
	}
	return l
}

// StagingFolder returns the folder whose rollout can try a change of a key on its machines. That is owner, the folder of its Cover,
// unless only machines of a folder within it take part in rollouts. followed reports whether any machine would receive the change.
func StagingFolder(key, owner string, reports []machines.Report) (folder string, followed bool) {
	isReached := func(prefix string) bool {
		return strings.HasPrefix(key, prefix) || (strings.HasSuffix(key, "/") && strings.HasPrefix(prefix, key))
	}
	folder = owner
	for _, r := range reports {
		if !slices.ContainsFunc(r.Prefixes, isReached) {
			continue
		}
		followed = true
		switch its := r.Folder(); {
		case !r.Staged || !strings.HasPrefix(key, its) || release.CheckFolder(its) != nil:
		case its == owner:
			return owner, true
		case len(its) > len(folder):
			folder = its
		}
	}
	return folder, followed
}

// PlanEdit returns the proposal that changes one key of the folder.
func (f Folder) PlanEdit(ctx context.Context, e Edit) (Proposal, error) {
	key := string(e.Key)
	if !strings.HasPrefix(key, f.Prefix) || key == f.Prefix {
		return Proposal{}, kvstore.Invalid("key", "must be below the folder %.200q", f.Prefix)
	}
	read, revision, err := txn.Read(ctx, f.Store, txn.Get(key))
	if err != nil {
		return Proposal{}, err
	}
	stored := txn.First(read[0])
	switch {
	case stored.GetModRevision() != e.Revision:
		return Proposal{}, conflictf("the key %.200q was changed concurrently", key)
	case stored.GetLease() != 0:
		return Proposal{}, conflictf("the key %.200q has a lease, so releases do not contain it", key)
	}
	change := plan.Change{Key: key, Value: e.Value, Before: stored.GetValue(), Revision: e.Revision}
	return Proposal{Changes: []plan.Change{change}, Revision: revision, Message: e.Message}, nil
}
