package publisher

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// PlanRepeat proposes the changes of an interrupted rollout again, with its message, stages and tolerance. It fails if that
// would overwrite a later change.
func (f Folder) PlanRepeat(ctx context.Context, number int64) (p Proposal, err error) {
	l, err := f.ReadLog(ctx)
	if err != nil {
		return p, err
	}
	r, err := l.Find(number)
	switch {
	case err != nil:
		return p, err
	case r.Status != release.Interrupted:
		return p, conflictf("release %d was not interrupted: its status is %s", number, r.Status)
	case r.Previous != l.Current:
		return p, conflictf("the current release is now %d, so make the changes of release %d again", l.Current, number)
	case r.Stages == "":
		return p, conflictf("an earlier version has not recorded the stages of release %d: repeat it with kvorum apply", number)
	case r.Merge != nil && len(r.Merge.Replaced) > 0:
		return p, conflictf("release %d changes a subfolder that has releases of its own: repeat it with kvorum apply", number)
	}
	p = Proposal{Revision: l.Revision, Message: r.Message}
	p.Tolerance, _ = ParseTolerance(r.Tolerate) // without one, it is zero
	if p.Stages, err = ParseStages(r.Stages, DefaultObserve); err != nil {
		return p, err
	}
	differences, err := f.Diff(ctx, r.Previous, number)
	if err != nil {
		return p, err
	}
	p.Changes, err = f.changesOf(ctx, differences)
	return p, err
}

// changesOf returns the changes that make differences, provided that their keys still have the earlier values.
func (f Folder) changesOf(ctx context.Context, differences []Difference) (changes []plan.Change, err error) {
	kvs, _, err := f.Read(ctx, f.Prefix)
	if err != nil {
		return nil, err
	}
	stored := map[string]*mvccpb.KeyValue{}
	for _, pair := range kvs {
		stored[string(pair.Key)] = pair
	}
	for _, d := range differences {
		key := f.Prefix + d.Name
		pair, exists := stored[key]
		if exists != (d.From != nil) || !bytes.Equal(pair.GetValue(), d.From) || pair.GetLease() != 0 {
			return nil, errEdited(key)
		}
		changes = append(changes, plan.Change{Key: key, Value: d.To, Before: d.From, Revision: pair.GetModRevision(), Delete: d.To == nil})
	}
	return changes, nil
}
