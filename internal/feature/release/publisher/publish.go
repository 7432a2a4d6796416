package publisher

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Proposal is a release to publish.
type Proposal struct {
	Changes         []plan.Change
	Revision        int64 // the revision at which the changes were planned
	Author, Message string

	Restores int64 // set by PlanRollback

	// Set by PlanRollback and PlanDocument. Without them, a change in a subfolder with releases of its own is rejected,
	// unless the folder's stages cover it.
	LeftOut release.Subfolders
	Merge   *MergeBase

	Stages   []Stage        // none: the folder is written at once
	Limit    time.Duration  // how long the machines of a stage may take to confirm the candidate
	Progress func(Progress) // if not nil, called repeatedly during the stages

	Tolerance Tolerance
	Started   func(Result) // if not nil, called once the first stage has begun

	// Authorize, if not nil, ends a rollout by returning an error. It is called concurrently with each renewal of the lock, and
	// after the last stage.
	Authorize func() error

	// Elsewhere permits other machines if those on which the same changes have just failed cannot be selected.
	Elsewhere bool

	// Reader, if not nil, is used for reading the folder, which precedes all changes. Unlike the writes, it may have a limit.
	Reader *Folder
}

// messageBytesMax limits the message of a release.
const messageBytesMax = 4096

// CheckMessage returns an error if a text cannot be the message of a release.
func CheckMessage(text string) error {
	if strings.TrimSpace(text) == "" || len(text) > messageBytesMax || !utf8.ValidString(text) {
		return kvstore.Invalid("message", "must be UTF-8 text of 1 to %d bytes", messageBytesMax)
	}
	return nil
}

// Result is what Publish has done, also if it has failed.
type Result struct {
	Release     release.Release `json:"release"`
	Unchanged   bool            `json:"unchanged" doc:"The current release already has this content, so none was added."`
	Saved       int64           `json:"saved,omitempty" doc:"The release that was added to preserve edits made outside a release."`
	Revision    int64           `json:"-"` // the revision at which the folder was complete
	Interrupted int64           `json:"-"` // the preceding release, if its publisher disappeared during the rollout
	PruneErr    error           `json:"-"` // why old releases could not be deleted; the next release tries again
}

// UnfinishedError reports that the folder may contain only a part of a release.
type UnfinishedError struct {
	Release release.Release
	Err     error
}

func (e *UnfinishedError) Error() string {
	return fmt.Sprintf("release %d may be only partly written: %v", e.Release.Number, e.Err)
}

func (e *UnfinishedError) Unwrap() error { return e.Err }

// A publisher is one call of Publish.
type publisher struct {
	Proposal
	*writer
	base    baseline
	record  release.Record // the new release
	changes []release.Blob // the pages of its changes
	result  Result
}

// Publish records a release, rolls it out, and writes it to the folder. A candidate that was withdrawn yields a
// *RolloutError, after its machines have had time to recover. Once Publish has begun to write the folder, it continues
// even if ctx ends.
func (f Folder) Publish(ctx context.Context, proposal Proposal) (Result, error) {
	result, err := f.publishLocked(ctx, proposal)
	// The lock is released, so a machine that hangs does not delay a repair.
	if failed, ok := errors.AsType[*RolloutError](err); ok && ctx.Err() == nil {
		failed.Recoveries = f.awaitRecovery(ctx, failed.rollout, failed.Progress)
	}
	return result, err
}

func (f Folder) publishLocked(ctx context.Context, proposal Proposal) (Result, error) {
	if err := errors.Join(release.CheckFolder(f.Prefix), CheckMessage(proposal.Message)); err != nil {
		return Result{}, err
	}
	if proposal.Restores != 0 { // the bad release may be what has filled the quota
		ctx = kvstore.WithQuotaReserve(ctx)
	}
	w, err := f.lock(ctx, proposal.authorize)
	if err != nil {
		return Result{}, err
	}
	defer w.close(ctx)
	p := publisher{Proposal: proposal, writer: w}
	err = w.retry(ctx, func() (err error) {
		p.base, err = cmp.Or(proposal.Reader, &f).readBaseline(ctx)
		return err
	})
	if err != nil {
		return Result{}, err
	}
	if numbers := p.base.Numbers(); len(numbers) > 0 && p.base.Records[numbers[0]].Status == release.Interrupted {
		p.result.Interrupted = numbers[0]
	}
	err = p.publish(ctx)
	p.result.Release, p.result.PruneErr = p.record.Release, w.prune(ctx, p.base.blobs)
	return p.result, err
}

func (p *publisher) publish(ctx context.Context) (err error) {
	b := &p.base
	if b.HeadRevision > p.Revision {
		return errChanged
	}
	if err := p.compareRevisions(b.revisions()); err != nil {
		return err
	}
	if err := p.admitSubfolders(ctx); err != nil {
		return err
	}
	content, foreign := p.addContent()
	current, hasCurrent := b.Records[b.Current]
	isCurrent, isUnfinished := hasCurrent && maps.Equal(content, b.current), len(b.Unwritten) > 0
	switch {
	case isUnfinished && !isCurrent && p.Restores == 0:
		return &UnfinishedError{current.Release, conflictf("complete or undo it before the next release")}
	case isCurrent && !isUnfinished && len(p.Changes) == 0:
		p.record, p.result.Unchanged = current, true
		if err := p.adoptDrift(ctx); err != nil {
			return err
		}
		return p.updateMergeBase(ctx)
	}

	var stages *stager
	if len(p.Stages) > 0 && len(p.Changes) > 0 && !isUnfinished {
		if err := p.checkWritable(ctx, p.sortedKeys()); err != nil {
			return err
		}
		if stages, err = p.newStager(ctx); err != nil {
			return err
		}
	}
	if err := p.saveDrift(ctx); err != nil {
		return err
	}
	p.record = b.newRecord(content, foreign, release.Release{Status: release.Running, Author: p.Author, Message: p.Message, Restores: p.Restores})
	if p.Merge != nil {
		p.record.Merge = p.Merge.record(b.blobs)
		p.record.Merge.Replaced = p.addReplaced()
		p.record.Changes += len(differing(b.foreign, foreign))
	}
	if err := p.store(ctx, b.blobs); err != nil {
		return err
	}
	if stages == nil {
		p.record.Repeats = p.repeated(ctx)
		return p.promote(ctx)
	}
	err = stages.run(ctx)
	if err = cmp.Or(p.authorize(), err); err == nil { // the stages see only the loss of the lock
		err = p.checkUnchanged(ctx)
	}
	if err == nil {
		err = p.promote(ctx)
	}
	if err == nil || errors.As(err, new(*UnfinishedError)) {
		return err
	}
	p.withdraw(ctx, err)
	return &RolloutError{Release: p.record.Release, Progress: stages.progress, rollout: p.lease}
}

// admitSubfolders checks the changes in subfolders with releases that the plan has not merged. It accepts those that this folder's
// stages cover, because no other release can take them through these stages.
func (p *publisher) admitSubfolders(ctx context.Context) error {
	coverage := p.folder.Coverage()
	for _, c := range p.Changes {
		if name := c.Key[len(p.folder.Prefix):]; !p.base.subfolders.Contain(name) || p.LeftOut.Contain(name) {
			continue
		}
		cover, err := coverage.Of(ctx, c.Key)
		if err != nil {
			return err
		}
		if !cover.Staged || cover.Folder != p.folder.Prefix {
			return conflictf("the key %.200q is in a subfolder that has releases of its own", c.Key)
		}
		p.Merge = cmp.Or(p.Merge, p.base.merge) // the record then has the former values, for a rollback
	}
	return nil
}

// repeated returns the failed release whose changes the proposal repeats, or 0.
func (p *publisher) repeated(ctx context.Context) int64 {
	if p.Restores != 0 {
		return 0
	}
	if failure, _ := p.folder.findFailure(ctx, p.base.Log, p.Changes); failure != nil { // it only improves the record
		return failure.Release
	}
	return 0
}

// checkUnchanged returns an error if a key that the release writes has changed since it was planned. The transactions
// check that too, but only for their own part.
func (p *publisher) checkUnchanged(ctx context.Context) error {
	stored, err := p.revisions(ctx, p.folder.Prefix)
	if err != nil {
		return err
	}
	return p.compareRevisions(stored)
}

// compareRevisions is checkUnchanged for the modification revisions of all keys of the folder.
func (p *publisher) compareRevisions(stored map[string]int64) error {
	for _, c := range p.Changes {
		if stored[c.Key] != c.Revision {
			return errEdited(c.Key)
		}
	}
	return nil
}

func errEdited(key string) error { return conflictf("the key %.200q was changed concurrently", key) }

// addChanges adds the new values of a folder's keys, and returns the manifest of the changes.
func addChanges(all release.Blobs, prefix string, changes []plan.Change) release.Manifest {
	m := release.Manifest{}
	for _, c := range changes {
		var value release.Blob
		if !c.Delete {
			value = all.Add(c.Value)
		}
		m[c.Key[len(prefix):]] = value
	}
	return m
}

// addContent adds the blobs of the changes, and returns the manifests of the folder and its subfolders with releases after them.
func (p *publisher) addContent() (content, foreign release.Manifest) {
	content, foreign = maps.Clone(p.base.live), maps.Clone(p.base.foreign)
	changes := addChanges(p.base.blobs, p.folder.Prefix, p.Changes)
	for _, c := range p.Changes {
		name := c.Key[len(p.folder.Prefix):]
		value := changes[name]
		if c.Lease != 0 || c.KeepLease {
			value = release.Blob{}
		}
		if p.base.subfolders.Contain(name) {
			foreign.Set(name, value)
		} else {
			content.Set(name, value)
		}
	}
	p.changes = p.base.blobs.AddPages(changes)
	return content, foreign
}

// addReplaced adds the values that the release replaces in subfolders with releases, and returns their pages.
func (p *publisher) addReplaced() []release.Blob {
	replaced := release.Manifest{}
	for _, c := range p.Changes {
		switch name := c.Key[len(p.folder.Prefix):]; {
		case p.base.foreign[name].Exists():
			replaced[name] = p.base.blobs.Add(c.Before)
		case p.base.subfolders.Contain(name):
			replaced[name] = release.Blob{}
		}
	}
	return p.base.blobs.AddPages(replaced)
}

// updateMergeBase amends the current release for a document that changes no key. The document may have adopted a value of a
// subfolder, which must not count as an edit once the subfolder has changed again.
func (p *publisher) updateMergeBase(ctx context.Context) error {
	if p.Merge == nil {
		return nil
	}
	pages, last := release.Blobs{}, p.record.Merge
	p.record.Merge = p.Merge.record(pages)
	if last != nil {
		p.record.Merge.Replaced = last.Replaced
	}
	if err := p.store(ctx, pages); err != nil || bytes.Equal(release.Encode(last), release.Encode(p.record.Merge)) {
		return err
	}
	_, err := p.commit(ctx, &pb.TxnRequest{}, p.folder.putRecord(p.record))
	return err
}

// newRecord completes the description of the next release, and adds its pages.
func (b *baseline) newRecord(content, foreign release.Manifest, r release.Release) release.Record {
	r.Number, r.Previous = slices.Max(append(b.Numbers(), b.Current))+1, b.Current
	r.Time = time.Now().UTC().Truncate(time.Millisecond)
	r.Keys, r.Changes = len(content), len(differing(b.current, content))
	next := release.Record{Release: r, Pages: b.blobs.AddPages(listed(content, foreign)), Without: release.EncodeSubfolders(b.subfolders)}
	if len(b.subfolders) > 0 {
		next.Merge = b.merge.record(b.blobs)
	}
	return next
}

func (f Folder) putRecord(r release.Record) txn.Op {
	return txn.Put(f.RecordKey(r.Number), release.Encode(r), 0)
}

// saveDrift records the edits that were made outside a release as a release of their own (RO4).
func (p *publisher) saveDrift(ctx context.Context) error {
	b := &p.base
	if len(p.Changes) == 0 || len(b.drift()) == 0 {
		return nil
	}
	message := "Edits outside a release"
	if b.Current == 0 {
		message = "Content before the first release"
	}
	r := b.newRecord(b.edited, b.foreign, release.Release{Status: release.Drift, Message: message})
	if err := p.store(ctx, b.blobs); err != nil {
		return err
	}
	ops := []txn.Op{p.folder.putRecord(r)}
	if len(b.Unwritten) == 0 { // otherwise machines still need the head
		ops = append(ops, txn.Put(p.folder.Key(release.HeadKey), release.Encode(release.Head{Current: r.Number, DriftOnly: !b.HasRelease()}), 0))
	}
	if _, err := p.commit(ctx, &pb.TxnRequest{Success: ops}); err != nil {
		return err
	}
	b.Current, b.current, p.result.Saved = r.Number, b.edited, r.Number
	return nil
}

// adoptDrift makes the current release count as promoted, once a user has asked for a release with its content.
func (p *publisher) adoptDrift(ctx context.Context) error {
	if !p.base.DriftOnly {
		return nil
	}
	_, err := p.commit(ctx, &pb.TxnRequest{}, txn.Put(p.folder.Key(release.HeadKey), release.Encode(release.Head{Current: p.base.Current}), 0))
	return err
}

// promote writes the folder. Its first transaction makes the release current. Until its last, the head names the
// changes (RO2).
func (p *publisher) promote(ctx context.Context) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	f, stepBefore := p.folder, p.step
	p.record.Status = release.Released
	p.result.Revision, err = p.write(context.WithoutCancel(ctx), p.Changes, func(first, last bool) (ops []txn.Op) {
		h := release.Head{Current: p.record.Number}
		if !last {
			h.Unwritten = p.changes
		}
		if first {
			ops = append(ops, f.putRecord(p.record), txn.Delete(f.Key(release.RolloutKey)))
		}
		if first || last {
			ops = append(ops, txn.Put(f.Key(release.HeadKey), release.Encode(h), 0))
		}
		return ops
	})
	mayHaveWritten := p.step > stepBefore || (failover.Transient(err) && !failover.Misdirected(err))
	if errors.Is(err, errLockLost) && !mayHaveWritten { // the lock may have expired after a response was lost
		s, readErr := f.ReadState(ctx)
		mayHaveWritten = readErr != nil || s.Current >= p.record.Number
	}
	if err != nil && mayHaveWritten {
		return &UnfinishedError{p.record.Release, err}
	}
	return err
}

// withdraw ends the rollout, and records the cause. If it cannot, the end of the lease withdraws the candidate.
func (p *publisher) withdraw(ctx context.Context, cause error) {
	f := p.folder
	p.record.Status, p.record.Reason = release.Failed, services.Line(status.Convert(cause).Message())
	if ctx.Err() != nil {
		p.record.Status, p.record.Reason = release.Aborted, "its command was interrupted"
	}
	ctx = kvstore.WithQuotaReserve(context.WithoutCancel(ctx))
	_, err := p.commit(ctx, &pb.TxnRequest{}, f.putRecord(p.record), txn.Delete(f.Key(release.RolloutKey)))
	if errors.Is(err, errLockLost) {
		l, _ := f.ReadLog(ctx) // it only improves the reason
		if r, ok := l.Records[p.record.Number]; ok {
			p.record = r
		}
	}
}

// isRunning returns the condition that a rollout has not ended.
func (f Folder) isRunning(r *release.Rollout) *pb.Compare {
	return &pb.Compare{Key: []byte(f.Key(release.RolloutKey)), Target: pb.Compare_LEASE, TargetUnion: &pb.Compare_Lease{Lease: r.ID}}
}

// Abort withdraws the candidate of the running rollout, and returns its number. Unless expected is 0, the candidate
// must have that number.
func (f Folder) Abort(ctx context.Context, user string, expected int64) (int64, error) {
	l, err := f.ReadLog(ctx)
	if err != nil {
		return 0, err
	}
	if l.Rollout == nil {
		return 0, conflictf("no rollout of %q is running", f.Prefix)
	}
	if expected != 0 && expected != l.Rollout.Release {
		return 0, conflictf("the rollout of release %d is not running, so release %d was not aborted", expected, l.Rollout.Release)
	}
	r := l.Records[l.Rollout.Release]
	r.Number, r.Status, r.Reason = l.Rollout.Release, release.Aborted, "it was aborted"
	if user != "" {
		r.Reason += " by " + user
	}
	running := f.isRunning(l.Rollout)
	ctx, cancel := context.WithTimeout(kvstore.WithQuotaReserve(ctx), f.Timeout)
	defer cancel()
	deletions := []txn.Op{txn.Delete(f.Key(release.RolloutKey)), txn.Delete(f.Key(release.LockKey))}
	response, err := f.Store.KV.Txn(ctx, txn.If(running, append(deletions, f.putRecord(r))...))
	if kvstore.Is(err, rpctypes.ErrNoSpace) { // the release then appears as interrupted
		response, err = f.Store.KV.Txn(ctx, txn.If(running, deletions...))
	}
	if err == nil && !response.Succeeded {
		err = conflictf("the rollout of release %d has already ended", r.Number)
	}
	return r.Number, err
}
