package release

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/services"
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
	return s.rollout != nil && contains(s.rollout.Machines, services.Line(machine))
}

// assign returns the assignment of a process, and the pages of the changes that it must lay over the folder.
func (s state) assign(machine string, mayTry bool) (assignment, []blob) {
	if r := s.rollout; mayTry && s.selects(machine) {
		return assignment{r.Release, r.ID, r.Round}, r.Changes
	}
	return assignment{Release: s.Current}, s.Unwritten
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

// A title is what the last heartbeat of a report has shown about its owner.
type title struct {
	sent    time.Time // zero before the first one
	isOwner bool
}

// permits reports whether the process may have a candidate (RO5). After one TTL without a heartbeat, a twin may own the
// report, so the process takes no new candidate. It keeps one that it has, which may have been promoted meanwhile.
func (t title) permits(hasCandidate bool) bool {
	return t.isOwner && (hasCandidate || time.Since(t.sent) < services.DefaultTTL)
}

// A Participant lets one target of a machine take part in the releases of a folder. The caller keeps a copy of the
// folder, and runs Watch. After each change of either, it calls Select, applies the result, and calls Record.
type Participant struct {
	// Immutable.
	folder  Folder
	machine string
	created time.Time

	// Owned by the caller of Select and Record.
	trial   machines.Trial
	pages   []blob // the pages from which changes was loaded
	changes map[string][]byte

	mu struct {
		sync.Mutex
		state  state // its revision is 0 until it has been read
		denied bool
		title  title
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
	var s state
	wasDenied := false
	o := view.Options{Timeout: p.folder.Timeout, ProbeInterval: stateProbeInterval}
	o.Key, o.End = view.Prefix(p.folder.key(stateKeys))
	o.Apply = func(u view.Update) error {
		before, _ := s.assign(p.machine, true)
		headBefore := s.headRevision
		if u.Reset {
			s = state{}
		}
		for _, e := range u.Events {
			if err := s.apply(e); err != nil {
				return err
			}
		}
		s.revision, wasDenied = u.Revision, false
		p.set(s, u.Reset, false)
		if after, _ := s.assign(p.machine, true); u.Reset || after != before || s.headRevision != headBefore {
			changed()
		}
		return nil
	}
	for {
		err := view.Follow(ctx, p.folder.Store, o)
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

func isDenial(err error) bool { return coord.Is(err, rpctypes.ErrPermissionDenied) }

// set stores a state unless a newer one is known. After a reset, revisions are not comparable.
func (p *Participant) set(s state, reset, denied bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reset || s.revision >= p.mu.state.revision {
		p.mu.state, p.mu.denied = s, denied
	}
}

func (p *Participant) get() (s state, denied bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.state, p.mu.denied
}

// setTitle records the result of a heartbeat, and reports whether Select may now have another result.
func (p *Participant) setTitle(t title) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.mu.title
	p.mu.title = t
	return p.mu.state.selects(p.machine) && (old.isOwner != t.isOwner || old.permits(false) != t.permits(false))
}

func (p *Participant) title() title {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.title
}

// assigned returns the release that the machine should have according to the latest state.
func (p *Participant) assigned() int64 {
	s, _ := p.get()
	a, _ := s.assign(p.machine, true)
	return a.Release
}

// Select returns the selection for a copy of the folder that last changed at one revision, and is known to be current
// at the revision asOf. After ErrStale or a transient error, the caller must retry.
//
// The copy and the state advance independently. They fit together (RO2) if the state is at least as new as the last
// change of the copy, and the copy is at least as new as the last change of the head. Returning from a failed candidate
// therefore needs no request, and works while the cluster has no leader.
func (p *Participant) Select(ctx context.Context, changed, asOf int64) (Selection, error) {
	s, denied := p.get()
	if !denied && s.revision < changed {
		var err error
		if s, err = p.folder.readState(ctx); err != nil && !isDenial(err) {
			return Selection{}, err
		}
		p.set(s, isDenial(err), isDenial(err))
	}
	// A process that has just started waits for its first heartbeat, so that a restart does not undo its candidate.
	title := p.title()
	isUndecided := s.selects(p.machine) && title.sent.IsZero() && time.Since(p.created) < machines.Interval
	if !s.fits(asOf) || isUndecided {
		return Selection{}, ErrStale
	}
	if s.rolloutID() != p.trial.Rollout {
		p.trial = machines.Trial{}
	}
	a, pages := s.assign(p.machine, p.trial.Error == "" && title.permits(p.trial.Rollout != 0))
	if !slices.Equal(pages, p.pages) {
		changes, err := p.folder.loadValues(ctx, blobs{}, pages)
		if err != nil {
			return Selection{assignment: a}, p.folder.explainMissing(ctx, s, err)
		}
		p.pages, p.changes = pages, changes
	}
	return Selection{a, p.changes}, nil
}

// Record adds the result of applying a selection to a report. If a candidate has failed, the caller must call Select
// again at once, which returns the previous configuration.
func (p *Participant) Record(r *machines.Report, s Selection, err error, broken bool) {
	if s.IsCandidate() {
		p.trial = s.trial(err, broken)
	}
	if err == nil {
		r.Release = s.Release
	}
	_, denied := p.get()
	r.Staged, r.Trial = !denied, p.trial
}
