package release

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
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

// An assignment is what the state of a folder means for one machine.
type assignment struct {
	Release int64
	rollout int64 // 0 unless Release is a candidate
	round   int
}

// IsCandidate reports whether the release is still being rolled out.
func (a assignment) IsCandidate() bool { return a.rollout != 0 }

// selects reports whether a running rollout has selected a machine.
func (s state) selects(machine string) bool {
	r := s.rollout
	return r != nil && (contains(r.Machines, services.Line(machine)) || s.listing.answers(r) && s.listing.selected)
}

// needsListing reports whether a machine has to read its name list to know if it is selected.
func (s state) needsListing(machine string) bool {
	return machine != "" && s.rollout != nil && s.rollout.NameLists > 0 && !s.listing.answers(s.rollout) && !s.selects(machine)
}

// trial returns the result of an assignment, which is zero unless that is a candidate.
func (a assignment) trial(err error, broken bool) machines.Trial {
	t := machines.Trial{Rollout: a.rollout, Round: a.round}
	if err != nil && a.IsCandidate() {
		t.Error, t.Broken = cmp.Or(services.Line(err.Error()), "unknown error"), broken
	}
	return t
}

// A Selection is the configuration that a machine must use, relative to its copy of the folder.
type Selection struct {
	assignment
	head                      // of the folder; a candidate lies over its release
	Changes map[string][]byte // by name; nil deletes a key. It is shared, and must not be modified
}

// layOver applies the changes to a copy of the folder whose keys have a prefix. wanted restricts those keys.
func (s Selection) layOver(keys map[string][]byte, prefix string, wanted func(key string) bool) {
	for name, value := range s.Changes {
		switch key := prefix + name; {
		case !wanted(key):
		case value == nil:
			delete(keys, key)
		default:
			keys[key] = value
		}
	}
}

// ErrStale means that a copy of the folder is too old to be used. It may contain a part of a release.
var ErrStale = errors.New("the copy of the folder is older than its current release")

// A title records whether this process owned its report at the last heartbeat, and when that heartbeat was sent (RO5).
type title struct {
	sent    time.Time // zero before the first one
	isOwner bool
}

// ownership returns the present ownership of a process that has started at some time. A title lapses after the report's TTL.
func (t title) ownership(started time.Time) ownership {
	switch {
	case t.sent.IsZero() && time.Since(started) < machines.Interval:
		return unknownOwner
	case !t.isOwner:
		return notOwner
	case time.Since(t.sent) >= services.DefaultTTL:
		return lapsedOwner
	}
	return owner
}

// A Participant lets one target of a machine take part in the releases of a folder. The caller keeps a copy of the
// folder, and runs Watch. After each change of either, it calls Select, applies the result, and calls Record.
type Participant struct {
	// Immutable.
	folder  Folder
	machine string
	created time.Time

	waitsForSlot atomic.Bool  // deferListings has not yet let the machine read its name list
	slot         atomic.Value // a func() that releases the admission slot for that read; see releaseSlot

	// Owned by the caller of Select and Record.
	hasSelected bool
	installed   int64 // the release that is in use, whether or not it works
	base        int64 // the last such release that was not a candidate; 0: unknown
	trial       machines.Trial
	pages       []blob // the pages from which changes was loaded
	changes     map[string][]byte

	mu struct {
		sync.Mutex
		state    state // its revision is 0 until it has been read
		denied   bool
		title    title
		advanced wake.Notifier // notified when state is set
	}
}

// Participant returns the participant for a machine with a name. If the folder cannot have releases, the
// machine follows the folder alone.
func (f Folder) Participant(machine string) *Participant {
	p := &Participant{folder: f, machine: machine, created: time.Now()}
	p.mu.denied = CheckFolder(f.Prefix) != nil
	return p
}

// Watch calls changed whenever Select may have another result, until ctx ends. While the user may not read the
// releases, the machine follows the folder alone; denied, if not nil, is called when that begins.
func (p *Participant) Watch(ctx context.Context, changed func(), denied func(error)) {
	if CheckFolder(p.folder.Prefix) != nil {
		return
	}
	var deferring sync.WaitGroup
	defer deferring.Wait()
	unlisted := make(chan struct{}, 1)
	deferring.Go(func() { p.deferListings(ctx, unlisted, changed) })

	var s state
	wasDenied := false
	o := view.Options{Timeout: p.folder.Timeout, ProbeInterval: stateProbeInterval}
	o.Key, o.End = view.Prefix(p.folder.key(stateKeys))
	o.Apply = func(u view.Update) error {
		before := s
		if u.Reset {
			s = state{lineageID: u.Lineage}
		}
		for _, e := range u.Events {
			if err := s.apply(e); err != nil {
				return err
			}
		}
		s.revision, wasDenied = u.Revision, false
		s.listing = p.set(s, u.Reset, false).listing
		before.listing = s.listing
		if !u.Reset && s.rollout != before.rollout && s.needsListing(p.machine) {
			p.waitsForSlot.Store(true)
			wake.Up(unlisted)
		}
		if u.Reset || s.offer(p.machine) != before.offer(p.machine) || s.headRevision != before.headRevision {
			changed()
		}
		return nil
	}
	for {
		err := p.folder.checkAccess(ctx)
		if err == nil {
			err = view.Follow(ctx, p.folder.Store, o)
		}
		if ctx.Err() != nil {
			return
		}
		p.set(state{}, true, isDenial(err)) // Select reports any other error
		if isDenial(err) && !wasDenied && denied != nil {
			wasDenied = true
			denied(err)
		}
		if s.revision != 0 {
			s = state{}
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

func isDenial(err error) bool { return kvstore.Is(err, rpctypes.ErrPermissionDenied) }

// set stores a state unless a newer one is known, and returns the latest. Only a reset replaces the state of another lineage,
// whose revisions are not comparable.
func (p *Participant) set(s state, reset, denied bool) state {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reset || (s.revision >= p.mu.state.revision && !s.lineageID.Differs(p.mu.state.lineageID)) {
		s.listing = p.mu.state.listing
		if !reset {
			s.lineageID = cmp.Or(p.mu.state.lineageID, s.lineageID)
		}
		if r := s.rollout; r != nil && s.selects(p.machine) { // a later stage may name it only in a list
			s.listing = listing{r.ID, r.Stage, true}
		}
		p.mu.state, p.mu.denied = s, denied
		p.mu.advanced.Broadcast()
	}
	return p.mu.state
}

// noteReplacement records that the copy now comes from another store. If either store has no lineage, like etcd, Select could not
// tell to which one the known state belongs, so it has to read the state again.
func (p *Participant) noteReplacement(next lineage.ID) {
	if s, denied := p.get(); s.lineageID.IsZero() || next.IsZero() {
		p.set(state{}, true, denied)
	}
}

// setListing records the result of readListing, and returns the latest state.
func (p *Participant) setListing(l listing) state {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := &p.mu.state; s.needsListing(p.machine) {
		s.listing = l
	}
	return p.mu.state
}

func (p *Participant) get() (s state, denied bool) {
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
	for ctx.Err() == nil && p.mu.state.revision != 0 && p.mu.state.revision < revision {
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
	return s.selects(p.machine) && !s.rollout.isLarge()
}

// setTitle records the result of a heartbeat, and reports whether Select may now have another result.
func (p *Participant) setTitle(t title) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.mu.title
	p.mu.title = t
	return p.mu.state.selects(p.machine) && old.ownership(p.created) != t.ownership(p.created)
}

func (p *Participant) title() title {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.title
}

// assigned returns the release that the machine should have according to the latest state.
func (p *Participant) assigned() int64 {
	s, _ := p.get()
	return s.offer(p.machine).Release
}

// offersOther reports whether Select would now return another release. It must not run concurrently with Select or Record.
func (p *Participant) offersOther(release int64) bool {
	s, _ := p.get()
	d, ok := s.decide(standing{p.machine, s.headRevision, p.title().ownership(p.created), p.trial})
	return ok && d.Release != release
}

// Select returns the selection for a copy of the folder that last changed at one revision, and is known to be current
// at the revision asOf. After ErrStale or a transient error, the caller must retry.
//
// The copy and the state advance independently. They fit together (RO2) if they have the same lineage, the state is at
// least as new as the last change of the copy, and the copy is at least as new as the last change of the head. Returning
// from a failed candidate therefore needs no request, and works while the cluster has no leader.
func (p *Participant) Select(ctx context.Context, lineageID lineage.ID, changed, asOf int64) (Selection, error) {
	if p.hasSelected { // the first copy comes from a read, which no notification follows
		p.awaitRevision(ctx, changed)
	}
	p.hasSelected = true
	// All machines of a stage make these reads. If each took a slow response for a failed member, they would overload the others.
	ctx, folder := failover.Background(ctx), p.folder
	folder.Timeout = folder.Store.BackgroundTimeout(folder.Timeout)
	defer p.releaseSlot(nil)

	s, denied := p.get()
	if s.lineageID.Differs(lineageID) {
		return Selection{}, ErrStale
	}
	if !denied && s.revision == 0 && folder.checkAccess(ctx) != nil { // Watch has not noticed it yet
		s, denied = p.set(state{}, true, true), true
	}
	if !denied && s.revision < changed {
		var err error
		if s, err = folder.readStateAt(ctx, max(changed, asOf)); err != nil && !isDenial(err) {
			return Selection{}, err
		}
		if err == nil {
			s.lineageID = lineageID // the store may be lost before Watch has read the state
		}
		s.listing = p.set(s, isDenial(err), isDenial(err)).listing
	}
	// A change of the folder reaches all machines at once. Those that wait for a slot apply it as unselected machines.
	if s.needsListing(p.machine) && !p.waitsForSlot.Load() {
		l, err := folder.readListing(ctx, s.rollout, p.machine)
		if err != nil {
			return Selection{}, err
		}
		s = p.setListing(l) // Watch has not reported the rounds that began meanwhile
	}
	d, ok := s.decide(standing{p.machine, asOf, p.title().ownership(p.created), p.trial})
	if !ok {
		return Selection{}, ErrStale
	}
	if s.rolloutID() != p.trial.Rollout {
		p.trial = machines.Trial{}
	}
	if !slices.Equal(d.pages, p.pages) {
		changes, err := folder.loadValues(ctx, blobs{}, d.pages)
		if err != nil {
			return Selection{assignment: d.assignment}, folder.explainMissing(ctx, s, err)
		}
		p.pages, p.changes = d.pages, changes
	}
	return Selection{d.assignment, s.head, p.changes}, nil
}

// noteEffect updates the installed release after an attempt to apply a selection.
func (p *Participant) noteEffect(s Selection, e Effect, err error) {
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
func (p *Participant) Record(r *machines.Report, s Selection, err error, broken bool) {
	if s.IsCandidate() {
		p.trial = s.trial(err, broken)
	}
	r.Release = p.installed
	_, denied := p.get()
	r.Staged, r.Trial = !denied, p.trial
}
