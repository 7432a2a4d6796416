package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Poll is one long poll of a machine that keeps no connection. It reports the result of the previous response.
type Poll struct {
	Machine release.Machine
	Version string // the version of the previous response; empty in the first poll
	Error   string // why the machine could not use that content
	Broken  bool   // the error occurred after the content was put into use
	Wait    time.Duration

	Process  string // identifies the process among those with the same name; may be empty
	Stopping bool   // it is the last poll of the process, which withdraws its report

	Sibling siblings.Process // identifies it among the processes that share its machine's name and report; may be zero
	Minimal bool             // it needs no keys if the version stays the same
}

// A Response is the result of a Poll.
type Response struct {
	release.Content
	Version   string // it stays the same while the machine has nothing to do
	Unchanged bool   // Content is omitted; see Poll.Minimal
	Group     string // the token for Poll.Sibling; empty unless the process has had siblings
}

// A version describes a response. The poller returns it with its next poll, so that the server need not remember what it has sent.
type version struct {
	release.Assignment

	// The folder's revision and number of keys. While a machine tries a candidate at a store that has lost the folder, they remain
	// those of the earlier store, so that the loss is still detected after the rollout (lostpoll.go).
	revision, keys int64

	// digest identifies the keys and values, because a restored store reuses revisions. It is 0 if it is unknown. Version 0.11.0
	// accepts only versions with five fields, so the last field has the round for a candidate, and the digest otherwise.
	digest int
}

const versionShape = "%d.%d.%d.%x.%d"

func (v version) String() string {
	return fmt.Sprintf(versionShape, v.revision, v.keys, v.Release, v.Rollout, cmp.Or(v.Round, v.digest))
}

func parseVersion(text string) (v version, err error) {
	if text == "" {
		return v, nil
	}
	_, err = fmt.Sscanf(text, versionShape, &v.revision, &v.keys, &v.Release, &v.Rollout, &v.Round)
	if err != nil || v.String() != text || v.revision <= 0 {
		return v, kvstore.Invalid("version", "%.70q is not valid: pass the version of the last response unchanged", text)
	}
	if !v.IsCandidate() {
		v.Round, v.digest = 0, v.Round
	}
	return v, nil
}

// Polls serves the long polls of machines. Those of one folder share their watches.
//
// Like a Subscriber, it chooses content with State.Decide. What a Subscriber remembers between attempts travels in the version
// instead, because any member may receive the next poll.
type Polls struct {
	ranges   *longpoll.Polls[polledRange]
	changes  *longpoll.Results[map[string][]byte]
	bytesMax int64
	groups   *siblings.Groups[poller, sentReport]
}

// rereadInterval is how long a poll relies on its watches before it reads the folder again. A proxy may have resumed them at a
// restored store, where they wait for the wrong revision.
const rereadInterval = 2 * services.DefaultTTL

// polledRange is the keys of a range, which its polls share.
type polledRange struct {
	kvs    []*mvccpb.KeyValue
	digest int // positive
}

func newPolledRange(_ string, kvs []*mvccpb.KeyValue) polledRange {
	sum := crc32.NewIEEE()
	for _, pair := range kvs {
		fmt.Fprintf(sum, "%q %d ", pair.Key, len(pair.Value))
		sum.Write(pair.Value)
	}
	return polledRange{kvs, int(sum.Sum32()>>1 | 1)}
}

// NewPolls returns the Polls of a host. bytesMax limits the keys and values of a folder, and those of a candidate.
func NewPolls(host route.Host, bytesMax int64) *Polls {
	return &Polls{
		ranges: longpoll.NewPolls(host, bytesMax, newPolledRange), changes: longpoll.NewResults[map[string][]byte](), bytesMax: bytesMax,
		groups: siblings.NewGroups[poller, sentReport](siblings.Options[poller]{GapMax: gapMax, Return: siblingsReturn}),
	}
}

// Do stores the machine's report, and renews it until its content may differ from p.Version, or for p.Wait.
//
// Each pass of its loop reads the folder, and the state at the same revision, so that it never combines a part of one release with
// another (RO2). It chooses the content and sends the report, which shows whether this process may take a candidate (RO5). If the
// poller already has that content, it waits for a change and starts over.
func (ps *Polls) Do(ctx context.Context, f release.Folder, p Poll) (_ Response, err error) {
	last, err := parseVersion(p.Version)
	if err != nil {
		return Response{}, err
	}
	if _, err := reportOfPoll(f, p, last); err != nil {
		return Response{}, err
	}
	if p.Stopping {
		p.Wait = 0
	}
	deadline := time.Now().Add(p.Wait)
	group := ps.join(ctx, f, p, last)
	defer func() { group.visit.End(ctx, err) }()
	hasCandidate := false // in the last pass
	for {
		folder, revision, err := ps.ranges.Do(ctx, f.Store, longpoll.Poll{Key: f.Prefix, End: clientv3.GetPrefixRangeEnd(f.Prefix)})
		if err != nil {
			return Response{}, err
		}
		s, err := f.ReadStateAt(ctx, revision)
		if err == release.ErrStale {
			continue
		} else if err != nil {
			return Response{}, err
		}
		process := p.standing(last, revision)
		d, ok := s.Decide(process)
		if !ok {
			continue
		}
		isLost, err := hasLost(ctx, f, last, folder, s.Head)
		if err != nil {
			return Response{}, err
		}
		now := reportingAt(f, s, folder, p.Machine.Name, isLost)
		isOwner, err := group.send(ctx, f, now)
		if errors.Is(err, services.ErrWithdrawn) {
			// The process is stopping, or the store has lost its report. Only in the second case will it poll again.
			deadline = time.Now()
		} else if err != nil {
			return Response{}, err
		}
		// A poller that does not identify its process may apply keys by restarting. So the first poll after its restart must
		// return the candidate too, although it does not own the report yet.
		if !isOwner && p.Process != "" {
			process.Ownership = release.NotOwner
			d, _ = s.Decide(process)
		}
		a := d.Assignment
		next := last.after(a, folder, revision)
		if isLost && a.IsCandidate() { // a later poll must still know that the machine has keys which this store lacks
			next.revision, next.keys = last.revision, last.keys
		}
		withheld := isLost && len(d.Pages) == 0
		// A machine must leave a withdrawn candidate at once. Later polls wait again, in case it ignores the error.
		isIdle := next.matches(last) || (withheld && !hasCandidate)
		hasCandidate = a.IsCandidate()
		if left := time.Until(deadline); isIdle && left > 0 {
			renew := func(waiting context.Context) (changed bool, _ error) {
				if isOwner && group.renew(waiting, f, now) {
					return false, nil
				}
				if waiting.Err() != nil { // the next pass sends the report
					return false, nil
				}
				isStillOwner, err := group.send(ctx, f, now)
				if errors.Is(err, services.ErrWithdrawn) {
					return true, nil
				}
				return isStillOwner != isOwner, err
			}
			if err := ps.await(ctx, f, revision, min(left, rereadInterval), renew); err != nil {
				return Response{}, err
			}
			continue
		}
		if withheld {
			return Response{}, errWithheld(len(folder.kvs), "a version")
		}
		if next.matches(last) {
			next = last
		}
		response := Response{Version: next.String(), Unchanged: p.Minimal && next == last, Group: group.token}
		if response.Unchanged {
			return response, nil
		}
		changes, err := ps.sharedChanges(ctx, f, d.Pages)
		if err = f.ExplainMissing(ctx, s, err); err == release.ErrStale {
			continue
		} else if err != nil {
			return Response{}, err
		}
		keys := make(map[string][]byte, len(folder.kvs))
		for _, pair := range folder.kvs {
			keys[string(pair.Key[len(f.Prefix):])] = pair.Value
		}
		release.Selection{Changes: changes}.LayOver(keys, "", func(string) bool { return true })
		response.Content = release.Content{Keys: keys, Revision: next.revision, Release: a.Release, Candidate: a.IsCandidate()}
		group.visit.Update(func(known *poller) { known.sent = next })
		return response, nil
	}
}

// reportingAt returns how the processes of a machine are reported while the folder has some state and keys. isLost is the result
// of hasLost.
func reportingAt(f release.Folder, s release.State, folder polledRange, machine string, isLost bool) reporting {
	offer, keys := s.Offer(machine), int64(len(folder.kvs))
	isCurrent := func(v version) bool { return v.after(offer, folder, s.Revision).matches(v) }
	return reporting{offer, isCurrent, func(p poller) machines.Report {
		report, _ := reportOfPoll(f, p.Poll, p.last) // Do has checked it
		d, _ := s.Decide(p.standing(p.last, s.Revision))
		if isLost && len(d.Pages) == 0 {
			report.Record(s.Revision, keys, release.LostError(len(folder.kvs)), false)
		} else if isLost { // the revision of the version means nothing in this store
			report.Revision, report.Seen, report.Keys = s.Revision, s.Revision, keys
		}
		report.Trying = d.IsNew
		return report
	}}
}

// standing returns the standing of a poller. It assumes that the process owns its report; Polls.Do corrects that after sending the report.
//
// It omits the error of the trial. The version of the current release could not carry that error, so a poller that undid
// a failed candidate would receive it again. It waits for the publisher to withdraw the candidate instead.
func (p Poll) standing(last version, asOf int64) release.Standing {
	s := release.Standing{Machine: p.Machine.Name, AsOf: asOf, Ownership: release.Owner, Trial: machines.Trial{Rollout: last.Rollout}}
	if p.Stopping {
		s.Ownership = release.NotOwner
	}
	return s
}

func reportOfPoll(f release.Folder, p Poll, last version) (machines.Report, error) {
	r, err := f.NewReport(p.Machine)
	var failure error
	if p.Error != "" {
		failure = errors.New(p.Error)
	}
	if failure == nil || p.Broken {
		r.Release = last.Release
	}
	r.Unidentified = p.Process == ""
	r.Record(last.revision, last.keys, failure, p.Broken)
	r.Staged, r.Trial = true, last.Trial(failure, p.Broken)
	return r, err
}

// after returns the version of a folder at a revision. It has the revision of v if the keys are still the same.
func (v version) after(a release.Assignment, folder polledRange, revision int64) version {
	next := version{Assignment: a, revision: revision, keys: int64(len(folder.kvs))}
	if !a.IsCandidate() {
		next.digest = folder.digest
	}
	newest := int64(1)
	for _, pair := range folder.kvs {
		newest = max(newest, pair.ModRevision)
	}
	hasSameDigest := v.digest == 0 || v.digest == folder.digest
	if newest <= v.revision && v.revision <= revision && v.keys == next.keys && hasSameDigest {
		next.revision = v.revision
	}
	return next
}

// matches reports whether v describes the same response as an earlier version.
func (v version) matches(earlier version) bool {
	earlier.digest = cmp.Or(earlier.digest, v.digest)
	return v == earlier
}

// sharedChanges loads changes once for all polls. Each poll still checks its own permission.
func (ps *Polls) sharedChanges(ctx context.Context, f release.Folder, pages []release.Blob) (map[string][]byte, error) {
	if len(pages) == 0 {
		return nil, nil
	}
	check := txn.Prefix(f.Key(release.DataKeys))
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
	changes, _, err := ps.changes.Get(ctx, release.HashOf(pages)+f.Prefix, alwaysUsable, load)
	return changes, err
}

// loadChanges checks the size of the values before it reads them.
func (ps *Polls) loadChanges(ctx context.Context, f release.Folder, pages []release.Blob) (map[string][]byte, error) {
	all, left := release.Blobs{}, ps.bytesMax
	for i := range pages {
		entries, err := f.LoadEntries(ctx, all, pages[i:i+1])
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
	return f.LoadValues(ctx, all, pages)
}

// await returns when the folder or its state may have changed since a revision, or after a time. Meanwhile it calls renew at
// the interval of reports, and also returns if that reports a change.
func (ps *Polls) await(
	ctx context.Context, f release.Folder, since int64, wait time.Duration, renew func(context.Context) (changed bool, _ error),
) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, prefix := range []string{f.Prefix, f.Key(release.StateKeys)} {
		p := longpoll.Poll{Key: prefix, End: clientv3.GetPrefixRangeEnd(prefix), Since: since, Wait: wait}
		wg.Go(func() { cancel(ps.ranges.Await(waiting, f.Store, p)) })
	}
	// The caller sends the report after the wait, so a renewal just before its end would be redundant.
	lastPause := time.Now().Add(wait - machines.Interval - machines.Interval/10)
	for time.Now().Before(lastPause) && pause.For(waiting, machines.Interval) {
		if changed, err := renew(waiting); changed || err != nil {
			cancel(err)
		}
	}
	wg.Wait()
	if err := context.Cause(waiting); err != context.Canceled {
		return err
	}
	return ctx.Err()
}

// sendReport sends a report once, and withdraws it if it is the last. It reports whether the process owns it (RO5).
func sendReport(ctx context.Context, f release.Folder, sender *machines.Sender, r machines.Report, isLast bool) (isOwner bool, err error) {
	store := f.Store.WithCallTimeout(min(f.Timeout, machines.Interval))
	err = sender.Send(ctx, store, r)
	// The machine must get its configuration even if another process uses its name, or a quota is full. Only a rollout needs the
	// report, and fails without it.
	if !services.InUse(err) && !kvstore.Is(err, rpctypes.ErrNoSpace) {
		if err := release.ForRollouts(err, sender.OnlyShared()); err != nil {
			return false, err
		}
	}
	if isLast {
		return false, sender.Withdraw(ctx, store)
	}
	return sender.IsOwner(), nil
}
