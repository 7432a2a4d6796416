package release

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/recipe/machines"
)

// Poll is one long poll of a machine that keeps no connection. It reports the result of the previous response.
type Poll struct {
	Machine Machine
	Version string // the version of the previous response; empty in the first poll
	Error   string // why the machine could not use that content
	Broken  bool   // the error occurred after the content was put into use
	Wait    time.Duration
}

// A version describes a response, so that the server need not remember it.
type version struct {
	assignment
	revision, keys int64
}

const versionShape = "%d.%d.%d.%x.%d"

func (v version) String() string {
	return fmt.Sprintf(versionShape, v.revision, v.keys, v.Release, v.rollout, v.round)
}

func parseVersion(text string) (v version, err error) {
	if text == "" {
		return v, nil
	}
	_, err = fmt.Sscanf(text, versionShape, &v.revision, &v.keys, &v.Release, &v.rollout, &v.round)
	if err != nil || v.String() != text || v.revision <= 0 {
		return v, coord.Invalid("version", "%.70q is not valid: pass the version of the last response unchanged", text)
	}
	return v, nil
}

// Polls serves the long polls of machines. Those of one folder share their watches.
type Polls struct {
	ranges   *view.Polls[[]*mvccpb.KeyValue]
	changes  *view.Results[map[string][]byte]
	bytesMax int64
}

// NewPolls returns the Polls of a host. bytesMax limits the keys and values of a folder, and those of a candidate.
func NewPolls(host coord.Host, bytesMax int64) *Polls {
	unchanged := func(_ string, kvs []*mvccpb.KeyValue) []*mvccpb.KeyValue { return kvs }
	return &Polls{view.NewPolls(host, bytesMax, unchanged), view.NewResults[map[string][]byte](), bytesMax}
}

// Do stores the machine's report, and renews it until its content may differ from p.Version, or for p.Wait. It returns
// the content and its version. The version stays the same while the machine has nothing to do.
func (ps *Polls) Do(ctx context.Context, f Folder, p Poll) (Content, string, error) {
	last, err := parseVersion(p.Version)
	if err != nil {
		return Content{}, "", err
	}
	report, err := f.reportOfPoll(p, last)
	if err != nil {
		return Content{}, "", err
	}
	sender := machines.NewStatelessSender()
	for deadline := time.Now().Add(p.Wait); ; {
		kvs, revision, err := ps.poll(ctx, f, f.Prefix, 0, 0)
		if err != nil {
			return Content{}, "", err
		}
		s, err := f.readState(ctx)
		if err != nil {
			return Content{}, "", err
		}
		if revision < s.headRevision { // see ErrStale
			continue
		}
		// A full quota must not withhold the configuration. A rollout fails for lack of the report.
		if err := f.send(ctx, sender, report); err != nil && !coord.Is(err, rpctypes.ErrNoSpace) {
			return Content{}, "", err
		}
		a, pages := s.assign(p.Machine.Name)
		next := version{a, last.unchangedOr(kvs, revision), int64(len(kvs))}
		if left := time.Until(deadline); next == last && left > 0 {
			if err := ps.await(ctx, f, revision, min(left, machines.Interval)); err != nil {
				return Content{}, "", err
			}
			continue
		}
		changes, err := ps.sharedChanges(ctx, f, pages)
		if errors.Is(err, errMissing) && f.hasMovedOn(ctx, s) {
			continue
		} else if err != nil {
			return Content{}, "", err
		}
		keys := make(map[string][]byte, len(kvs))
		for _, pair := range kvs {
			keys[string(pair.Key[len(f.Prefix):])] = pair.Value
		}
		return Selection{a, changes}.content(keys, next.revision), next.String(), nil
	}
}

func (f Folder) reportOfPoll(p Poll, last version) (machines.Report, error) {
	r, err := f.newReport(p.Machine)
	var failure error
	switch {
	case p.Error != "":
		failure = errors.New(p.Error)
	case p.Broken:
		return r, coord.Invalid("broken", "requires the parameter error")
	default:
		r.Release = last.Release
	}
	r.Record(last.revision, last.keys, failure, p.Broken)
	r.Staged, r.Trial = true, last.trial(failure, p.Broken)
	return r, err
}

// unchangedOr returns the revision of v if the keys are the same as they were then, and otherwise the given one.
func (v version) unchangedOr(kvs []*mvccpb.KeyValue, revision int64) int64 {
	newest := int64(1)
	for _, pair := range kvs {
		newest = max(newest, pair.ModRevision)
	}
	if newest <= v.revision && v.revision <= revision && v.keys == int64(len(kvs)) {
		return v.revision
	}
	return revision
}

// sharedChanges loads changes once for all polls. Each poll still checks its own permission.
func (ps *Polls) sharedChanges(ctx context.Context, f Folder, pages []blob) (map[string][]byte, error) {
	if len(pages) == 0 {
		return nil, nil
	}
	check := kv.Prefix(f.key(dataKeys))
	check.CountOnly = true
	limited, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	if _, err := f.Store.KV.Range(limited, check); err != nil {
		return nil, err
	}
	load := func() (changes map[string][]byte, size int, err error) {
		changes, err = ps.loadChanges(ctx, f, pages)
		for name, value := range changes {
			size += len(name) + len(value)
		}
		return changes, size, err
	}
	alwaysUsable := func(map[string][]byte) bool { return true }
	changes, _, err := ps.changes.Get(ctx, blobOf(encode(pages)).Hash+f.Prefix, alwaysUsable, load)
	return changes, err
}

// loadChanges checks the size of the values before it reads them.
func (ps *Polls) loadChanges(ctx context.Context, f Folder, pages []blob) (map[string][]byte, error) {
	all, left := blobs{}, ps.bytesMax
	for i := range pages {
		entries, err := f.loadEntries(ctx, all, pages[i:i+1])
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			left -= int64(len(e.Name) + max(e.Size, 1))
			if left < 0 {
				return nil, view.ErrTooLarge
			}
		}
	}
	return f.loadValues(ctx, all, pages)
}

func (ps *Polls) poll(
	ctx context.Context, f Folder, prefix string, since int64, wait time.Duration,
) ([]*mvccpb.KeyValue, int64, error) {
	return ps.ranges.Do(ctx, f.Store, view.Poll{Key: prefix, End: coord.PrefixEnd(prefix), Since: since, Wait: wait})
}

// await returns when the folder or its state may have changed since a revision, or after a time.
func (ps *Polls) await(ctx context.Context, f Folder, since int64, wait time.Duration) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, prefix := range []string{f.Prefix, f.key(stateKeys)} {
		wg.Go(func() {
			_, _, err := ps.poll(waiting, f, prefix, since, wait)
			cancel(err)
		})
	}
	wg.Wait()
	if err := context.Cause(waiting); err != context.Canceled {
		return err
	}
	return ctx.Err()
}
