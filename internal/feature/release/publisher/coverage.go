package publisher

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
)

// A folder's stages cover its subfolders, except those that have stages of their own, and those that already had a promoted
// release when the stages were set. A later release exempts nothing: it has skipped the stages, typically as a hotfix, and the
// next change must be protected again. The creation revisions of the keys give that order, so the rule also holds for releases
// that an earlier version has published. Changing a folder's stages keeps the creation revision, and thus the exemptions.

// A Cover says which folder is responsible for a key.
type Cover struct {
	// Folder is the one whose stages cover the key. Without such stages, it is the innermost folder with releases, or "".
	Folder string
	Staged bool

	since int64 // the revision at which the stages were set
}

// Coverage decides for each key whether stages apply (RO11). It remembers what it has read, so it serves one change, and is not
// safe for concurrent use. It does not see the folders whose releases the user may not read.
type Coverage struct {
	folder Folder
	known  map[string]Cover // by folder, if that has keys below Root

	// No key below Root lies in [gapStart, gapEnd). A change of thousands of subfolders thus needs few reads.
	gapStart, gapEnd string
}

// Coverage returns the Coverage for the keys with the prefix f.Prefix, which need not be a folder. It calls only Range.
func (f Folder) Coverage() *Coverage { return &Coverage{folder: f, known: map[string]Cover{}} }

// Of returns the cover of a key, or of the keys directly in a folder.
func (c *Coverage) Of(ctx context.Context, key string) (Cover, error) {
	cover, _, err := c.descend(ctx, key)
	return cover, err
}

// descend also returns the innermost folder of the key that has any key below Root.
func (c *Coverage) descend(ctx context.Context, key string) (cover Cover, innermost string, err error) {
	for name := range strings.SplitAfterSeq(key, "/") {
		if !strings.HasSuffix(name, "/") {
			break
		}
		f := c.folder
		f.Prefix = key[:len(innermost)+len(name)]
		inner, isKnown := c.known[f.Prefix]
		if !isKnown {
			if empty, err := c.isEmpty(ctx, f.Prefix); empty || err != nil {
				return cover, innermost, err
			}
			if inner, err = f.coverWithin(ctx, cover); err != nil {
				return cover, innermost, err
			}
			c.known[f.Prefix] = inner
		}
		cover, innermost = inner, f.Prefix
	}
	return cover, innermost, nil
}

// coverWithin returns the cover of a folder, given that of its parent.
func (f Folder) coverWithin(ctx context.Context, outer Cover) (Cover, error) {
	if release.CheckFolder(f.Prefix) != nil || f.CheckAccess(ctx) != nil {
		return outer, nil
	}
	stages, err := f.firstKey(ctx, &pb.RangeRequest{Key: []byte(f.Key(release.StagesKey))})
	if stages != nil {
		return Cover{Folder: f.Prefix, Staged: true, since: stages.CreateRevision}, nil
	}
	isOwner := false
	if err == nil && outer.Staged {
		isOwner, err = f.wasReleasedBefore(ctx, outer.since)
	} else if err == nil {
		var first *mvccpb.KeyValue
		first, err = f.firstKey(ctx, txn.Prefix(f.Key(release.LogKeys)))
		isOwner = first != nil
	}
	switch {
	case isOwner:
		return Cover{Folder: f.Prefix}, nil
	case release.IsDenial(err):
		return outer, nil
	}
	return outer, err
}

// wasReleasedBefore reports whether the folder had a promoted release before a revision.
func (f Folder) wasReleasedBefore(ctx context.Context, revision int64) (bool, error) {
	head, err := f.firstKey(ctx, &pb.RangeRequest{Key: []byte(f.Key(release.HeadKey))})
	if head == nil || head.CreateRevision > revision {
		return false, err
	}
	// A failed rollout creates the head too. So the records decide, unless the oldest ones are no longer retained.
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	records, err := f.Store.KV.Range(ctx, txn.Prefix(f.Key(release.LogKeys)))
	for i, pair := range records.GetKvs() {
		var r release.Record
		if err := release.Decode(pair, &r); err != nil {
			return false, err
		}
		if isPruned := r.Number > int64(i+1); r.Status == release.Released && (isPruned || pair.CreateRevision < revision) {
			return true, nil
		}
	}
	return false, err
}

// isEmpty reports whether neither a folder nor any within it is known to have a key below Root.
func (c *Coverage) isEmpty(ctx context.Context, folder string) (bool, error) {
	start, end := release.Root+folder, clientv3.GetPrefixRangeEnd(release.Root+folder)
	if c.gapStart <= start && end <= c.gapEnd {
		return true, nil
	}
	scope := release.Root + folder[:min(len(folder), len(c.folder.Prefix))] // one grant covers all subfolders
	r := &pb.RangeRequest{Key: []byte(start), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(scope))}
	var first *mvccpb.KeyValue
	var err error
	isDenied := c.folder.MayRead != nil && !c.folder.MayRead(ctx, scope)
	if !isDenied {
		first, err = c.folder.firstKey(ctx, r)
		isDenied = release.IsDenial(err)
	}
	switch {
	case isDenied && scope == start: // the user may have a narrower grant
		return false, nil
	case err != nil && !isDenied:
		return false, err
	}
	c.gapStart, c.gapEnd = start, string(r.RangeEnd)
	if first != nil {
		c.gapEnd = string(first.Key)
	}
	return end <= c.gapEnd, nil
}

// firstKey returns the first key of a range without its value, or nil.
func (f Folder) firstKey(ctx context.Context, r *pb.RangeRequest) (*mvccpb.KeyValue, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	r.KeysOnly, r.Limit = true, 1
	found, err := f.Store.KV.Range(ctx, r)
	return txn.First(found), err
}

// Extent returns a folder around a key in which all keys have the same cover, or "".
func (c *Coverage) Extent(ctx context.Context, key string) (string, error) {
	_, innermost, err := c.descend(ctx, key)
	if err != nil {
		return "", err
	}
	// The keys of its subfolders lie before and after its own.
	own, all := release.Root+innermost+release.Marker, txn.Prefix(release.Root+innermost)
	before, errBefore := c.folder.firstKey(ctx, &pb.RangeRequest{Key: all.Key, RangeEnd: []byte(own)})
	after, errAfter := c.folder.firstKey(ctx, &pb.RangeRequest{Key: []byte(clientv3.GetPrefixRangeEnd(own)), RangeEnd: all.RangeEnd})
	if err := cmp.Or(errBefore, errAfter); err != nil {
		return "", err
	}
	if before == nil && after == nil && innermost != "" {
		return innermost, nil
	}
	if next := strings.IndexByte(key[len(innermost):], '/'); next >= 0 {
		return key[:len(innermost)+next+1], nil
	}
	return "", nil
}

// Reach describes how the stages of a folder and those of other folders relate.
type Reach struct {
	CoveredBy string   `json:"covered_by,omitempty" doc:"The outer folder whose stages cover this one."`
	Exempt    []string `json:"exempt,omitempty" doc:"The outermost subfolders that this folder's own stages do not cover."`
}

// Reach returns the Reach of the folder.
func (f Folder) Reach(ctx context.Context) (r Reach, err error) {
	c := f.Coverage()
	own, err := c.Of(ctx, f.Prefix)
	switch {
	case err != nil || !own.Staged:
		return r, err
	case own.Folder != f.Prefix:
		return Reach{CoveredBy: own.Folder}, nil
	}
	err = f.WalkSubfolders(ctx, func(inner release.Folder) (bool, error) {
		cover, err := c.Of(ctx, inner.Prefix)
		if cover != own {
			r.Exempt = append(r.Exempt, inner.Prefix)
		}
		return cover != own, err
	})
	r.Exempt = release.Outermost(r.Exempt)
	return r, err
}

// BypassError rejects changes that would reach the machines of another folder without its stages.
type BypassError struct{ Folder string }

func (e *BypassError) Error() string {
	return fmt.Sprintf("this change would bypass the stages of the folder %.200q", e.Folder)
}

// CheckBypass returns a *BypassError if a proposal changes a key that the stages of another folder cover. A rollout
// reaches only the machines of its folder, so those stages cannot apply. f.Prefix may be any prefix.
func (f Folder) CheckBypass(ctx context.Context, p Proposal) error {
	c := f.Coverage()
	for _, key := range p.sortedKeys() {
		cover, err := c.Of(ctx, key)
		if err != nil {
			return err
		}
		if cover.Staged && cover.Folder != f.Prefix {
			return &BypassError{cover.Folder}
		}
	}
	return nil
}
