package subscriber

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// deniedInterval is the time between attempts to follow releases that the user may not read.
const deniedInterval = time.Minute

// stateProbeInterval is the time between the checks of the state's watch. They can be rarer than those of the folder,
// because Select reads the state if it is behind.
const stateProbeInterval = services.DefaultTTL / 2

// A title records whether this process owned its report at the last heartbeat, and when that heartbeat was sent (RO5).
type title struct {
	sent    time.Time // zero before the first one
	isOwner bool
}

// ownership returns the present ownership of a process that has started at some time. A title lapses after the report's TTL.
func (t title) ownership(started time.Time) release.Ownership {
	switch {
	case t.sent.IsZero() && time.Since(started) < machines.Interval:
		return release.UnknownOwner
	case !t.isOwner:
		return release.NotOwner
	case time.Since(t.sent) >= services.DefaultTTL:
		return release.LapsedOwner
	}
	return release.Owner
}

// A Participant lets one target of a machine take part in the releases of a folder. The caller keeps a copy of the
// folder, and runs Watch. After each change of either, it calls Select, applies the result, and calls Record.
type Participant struct {
	// Immutable.
	folder  release.Folder
	machine string
	created time.Time

	waitsForSlot atomic.Bool  // deferListings has not yet let the machine read its name list
	slot         atomic.Value // a func() that releases the admission slot for that read; see releaseSlot

	// Owned by the caller of Select and Record.
	hasSelected bool
	installed   int64 // the release that is in use, whether or not it works
	base        int64 // the last such release that was not a candidate; 0: unknown
	trial       machines.Trial
	pages       []release.Blob // the pages from which changes was loaded
	changes     map[string][]byte

	mu struct {
		sync.Mutex
		state    release.State // its revision is 0 until it has been read
		denied   bool
		title    title
		advanced wake.Notifier // notified when state is set
	}
}

// newParticipant returns the participant for a machine with a name. If the folder cannot have releases, the
// machine follows the folder alone.
func newParticipant(f release.Folder, machine string) *Participant {
	p := &Participant{folder: f, machine: machine, created: time.Now()}
	p.mu.denied = release.CheckFolder(f.Prefix) != nil
	return p
}

// Watch calls changed whenever Select may have another result, until ctx ends. While the user may not read the
// releases, the machine follows the folder alone; denied, if not nil, is called when that begins.
func (p *Participant) Watch(ctx context.Context, changed func(), denied func(error)) {
	if release.CheckFolder(p.folder.Prefix) != nil {
		return
	}
	var deferring sync.WaitGroup
	defer deferring.Wait()
	unlisted := make(chan struct{}, 1)
	deferring.Go(func() { p.deferListings(ctx, unlisted, changed) })

	var s release.State
	wasDenied := false
	o := view.Options{Timeout: p.folder.Timeout, ProbeInterval: stateProbeInterval}
	o.Key, o.End = view.Prefix(p.folder.Key(release.StateKeys))
	o.Apply = func(u view.Update) error {
		before := s
		if u.Reset {
			s = release.State{LineageID: u.Lineage}
		}
		for _, e := range u.Events {
			if err := s.Apply(e); err != nil {
				return err
			}
		}
		s.Revision, wasDenied = u.Revision, false
		s.Listing = p.set(s, u.Reset, false).Listing
		before.Listing = s.Listing
		if !u.Reset && s.Rollout != before.Rollout && s.NeedsListing(p.machine) {
			p.waitsForSlot.Store(true)
			wake.Up(unlisted)
		}
		if u.Reset || s.Offer(p.machine) != before.Offer(p.machine) || s.HeadRevision != before.HeadRevision {
			changed()
		}
		return nil
	}
	for {
		err := p.folder.CheckAccess(ctx)
		if err == nil {
			err = view.Follow(ctx, p.folder.Store, o)
		}
		if ctx.Err() != nil {
			return
		}
		p.set(release.State{}, true, release.IsDenial(err)) // Select reports any other error
		if release.IsDenial(err) && !wasDenied && denied != nil {
			wasDenied = true
			denied(err)
		}
		if s.Revision != 0 {
			s = release.State{}
			changed()
		}
		pause.For(ctx, deniedInterval)
	}
}

// deferListings acquires an admission slot after each value on due, and then calls changed, until ctx ends. Select releases the slot.
// If all machines of a large stage read their name lists and the candidate at once, they would delay the heartbeats.
func (p *Participant) deferListings(ctx context.Context, due <-chan struct{}, changed func()) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			p.releaseSlot(p.folder.Store.AwaitSlot(ctx))
			p.waitsForSlot.Store(false)
			changed()
		}
	}
}

// releaseSlot releases the current admission slot, if any. next releases the one that replaces it, and may be nil.
func (p *Participant) releaseSlot(next func()) {
	if end, _ := p.slot.Swap(next).(func()); end != nil {
		end()
	}
}

// set stores a state unless a newer one is known, and returns the latest. Only a reset replaces the state of another lineage,
// whose revisions are not comparable.
func (p *Participant) set(s release.State, reset, denied bool) release.State {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reset || (s.Revision >= p.mu.state.Revision && !s.LineageID.Differs(p.mu.state.LineageID)) {
		s.Listing = p.mu.state.Listing
		if !reset {
			s.LineageID = cmp.Or(p.mu.state.LineageID, s.LineageID)
		}
		if r := s.Rollout; r != nil && s.Selects(p.machine) { // a later stage may name it only in a list
			s.Listing = release.Listing{Rollout: r.ID, Stage: r.Stage, Selected: true}
		}
		p.mu.state, p.mu.denied = s, denied
		p.mu.advanced.Broadcast()
	}
	return p.mu.state
}

// noteReplacement records that the copy now comes from another store. If either store has no lineage, like etcd, Select could not
// tell to which one the known state belongs, so it has to read the state again.
func (p *Participant) noteReplacement(next lineage.ID) {
	if s, denied := p.get(); s.LineageID.IsZero() || next.IsZero() {
		p.set(release.State{}, true, denied)
	}
}

// setListing records the result of ReadListing, and returns the latest state.
func (p *Participant) setListing(l release.Listing) release.State {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := &p.mu.state; s.NeedsListing(p.machine) {
		s.Listing = l
	}
	return p.mu.state
}

func (p *Participant) get() (s release.State, denied bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.state, p.mu.denied
}

// awaitRevision waits briefly for the watch of the state to reach a revision. A member follows each change
// with a progress notification, so that not every machine has to read the state.
func (p *Participant) awaitRevision(ctx context.Context, revision int64) {
	limit := p.folder.Store.Budget.Interval().Duration() / 6
	if limit == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	for ctx.Err() == nil && p.mu.state.Revision != 0 && p.mu.state.Revision < revision {
		advanced := p.mu.advanced.Next()
		p.mu.Unlock()
		select {
		case <-advanced:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
}

// isCanary reports whether a running rollout has selected the machine, and only few others.
func (p *Participant) isCanary() bool {
	s, _ := p.get()
	return s.Selects(p.machine) && !s.Rollout.IsLarge()
}

// setTitle records the result of a heartbeat, and reports whether Select may now have another result.
func (p *Participant) setTitle(t title) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.mu.title
	p.mu.title = t
	return p.mu.state.Selects(p.machine) && old.ownership(p.created) != t.ownership(p.created)
}

func (p *Participant) title() title {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.title
}

// assigned returns the release that the machine should have according to the latest state.
func (p *Participant) assigned() int64 {
	s, _ := p.get()
	return s.Offer(p.machine).Release
}

// standing returns the facts about this process, for a copy of the folder that was current at a revision.
func (p *Participant) standing(asOf int64) release.Standing {
	return release.Standing{Machine: p.machine, AsOf: asOf, Ownership: p.title().ownership(p.created), Trial: p.trial}
}

// offersOther reports whether Select would now return another release. It must not run concurrently with Select or Record.
func (p *Participant) offersOther(number int64) bool {
	s, _ := p.get()
	d, ok := s.Decide(p.standing(s.HeadRevision))
	return ok && d.Release != number
}

// Select returns the selection for a copy of the folder that last changed at one revision, and is known to be current
// at the revision AsOf. After ErrStale or a transient error, the caller must retry.
//
// The copy and the state advance independently. They fit together (RO2) if they have the same lineage, the state is at
// least as new as the last change of the copy, and the copy is at least as new as the last change of the head. Returning
// from a failed candidate therefore needs no request, and works while the cluster has no leader.
func (p *Participant) Select(ctx context.Context, lineageID lineage.ID, changed, asOf int64) (release.Selection, error) {
	if p.hasSelected { // the first copy comes from a read, which no notification follows
		p.awaitRevision(ctx, changed)
	}
	p.hasSelected = true
	// All machines of a stage make these reads. If each took a slow response for a failed member, they would overload the others.
	ctx, folder := failover.Background(ctx), p.folder
	folder.Timeout = folder.Store.BackgroundTimeout(folder.Timeout)
	defer p.releaseSlot(nil)

	s, denied := p.get()
	if s.LineageID.Differs(lineageID) {
		return release.Selection{}, release.ErrStale
	}
	if !denied && s.Revision == 0 && folder.CheckAccess(ctx) != nil { // Watch has not noticed it yet
		s, denied = p.set(release.State{}, true, true), true
	}
	if !denied && s.Revision < changed {
		var err error
		if s, err = folder.ReadStateAt(ctx, max(changed, asOf)); err != nil && !release.IsDenial(err) {
			return release.Selection{}, err
		}
		if err == nil {
			s.LineageID = lineageID // the store may be lost before Watch has read the state
		}
		s.Listing = p.set(s, release.IsDenial(err), release.IsDenial(err)).Listing
	}
	// A change of the folder reaches all machines at once. Those that wait for a slot apply it as unselected machines.
	if s.NeedsListing(p.machine) && !p.waitsForSlot.Load() {
		l, err := folder.ReadListing(ctx, s.Rollout, p.machine)
		if err != nil {
			return release.Selection{}, err
		}
		s = p.setListing(l) // Watch has not reported the rounds that began meanwhile
	}
	d, ok := s.Decide(p.standing(asOf))
	if !ok {
		return release.Selection{}, release.ErrStale
	}
	if s.RolloutID() != p.trial.Rollout {
		p.trial = machines.Trial{}
	}
	if !slices.Equal(d.Pages, p.pages) {
		changes, err := folder.LoadValues(ctx, release.Blobs{}, d.Pages)
		if err != nil {
			return release.Selection{Assignment: d.Assignment}, folder.ExplainMissing(ctx, s, err)
		}
		p.pages, p.changes = d.Pages, changes
	}
	return release.Selection{Assignment: d.Assignment, Head: s.Head, Changes: p.changes}, nil
}

// noteEffect updates the installed release after an attempt to apply a selection.
func (p *Participant) noteEffect(s release.Selection, e Effect, err error) {
	switch {
	case err != nil && e.Reverted:
		p.installed = p.base
	case err != nil && !e.Installed:
	case s.IsCandidate():
		p.installed = s.Release
	default:
		p.installed, p.base = s.Release, s.Release
	}
}

// Record adds the result of applying a selection to a report. If a candidate has failed, the caller must call Select
// again at once, which returns the previous configuration.
func (p *Participant) Record(r *machines.Report, s release.Selection, err error, broken bool) {
	if s.IsCandidate() {
		p.trial = s.Trial(err, broken)
	}
	r.Release = p.installed
	_, denied := p.get()
	r.Staged, r.Trial = !denied, p.trial
}
