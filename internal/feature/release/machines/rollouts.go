package machines

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Trial is a machine's result for the candidate of a rollout. It remains in the report after the machine has returned
// to its previous configuration.
type Trial struct {
	Rollout int64 // the ID of the rollout; 0 if the machine is not selected by any
	Round   int
	Error   string
	Broken  bool
}

// The fields for rollouts are stored as tags, and the error of a trial as the note.
const (
	stagedTag       = "staged"
	tryingTag       = "trying"
	unidentifiedTag = "unidentified"
	readsListsTag   = "reads-lists"
	releaseTag      = "release="
	userTag         = "tag="
	trialTagShape   = "trial=%x,%d,%t"
)

func (r Report) rolloutTags() (tags []string) {
	if r.Staged {
		tags = append(tags, stagedTag)
	}
	if r.Trying {
		tags = append(tags, tryingTag)
	}
	if r.Unidentified {
		tags = append(tags, unidentifiedTag)
	}
	if r.ReadsLists && r.Staged {
		tags = append(tags, readsListsTag)
	}
	if r.Release != 0 {
		tags = append(tags, releaseTag+strconv.FormatInt(r.Release, 10))
	}
	if t := r.Trial; t.Rollout != 0 {
		tags = append(tags, fmt.Sprintf(trialTagShape, t.Rollout, t.Round, t.Broken))
	}
	for _, tag := range r.Tags {
		tags = append(tags, userTag+tag)
	}
	return tags
}

func (r *Report) readRolloutTags(tags []string, note string) {
	for _, tag := range tags {
		t := Trial{Error: note}
		if tag == stagedTag {
			r.Staged = true
		} else if tag == tryingTag {
			r.Trying = true
		} else if tag == unidentifiedTag {
			r.Unidentified = true
		} else if tag == readsListsTag {
			r.ReadsLists = true
		} else if name, ok := strings.CutPrefix(tag, userTag); ok {
			r.Tags = append(r.Tags, name)
		} else if number, ok := strings.CutPrefix(tag, releaseTag); ok {
			r.Release, _ = strconv.ParseInt(number, 10, 64) // 0 means unknown
		} else if _, err := fmt.Sscanf(tag, trialTagShape, &t.Rollout, &t.Round, &t.Broken); err == nil {
			r.Trial = t
		}
	}
}

// A Roster is a copy of the reports that may steer a rollout of one folder (MA4). It is safe for concurrent use.
type Roster struct {
	// Immutable.
	client Client
	folder string
	scope  scope

	mu       sync.Mutex
	catalog  catalog
	listed   []Machine                  // the result of Machines; nil after a change
	failures map[string]Trial           // by the ID of the report: its first error in the last rollout in which it had one
	dead     map[string]services.Writer // by the ID of the report; see FindDead
}

// Roster reads the reports of a folder.
func (c Client) Roster(ctx context.Context, folder string) (*Roster, error) {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	authenticated, err := authEnabled(limited, c.Store)
	if err != nil {
		return nil, err
	}
	r := &Roster{client: c, folder: folder, scope: sharedScope, catalog: catalog{}, failures: map[string]Trial{}}
	if authenticated {
		r.scope = folderScope(folder)
	}
	kvs, header, err := view.Read(ctx, c.Store, r.scope.key, r.scope.end, c.Timeout)
	if err != nil {
		return nil, err
	}
	return r, r.apply(view.ResetTo(kvs, header.Revision))
}

// deadChecksMax limits the requests of FindDead and of List. If more machines fail, the cause is usually their configuration.
const deadChecksMax = 100

// deadGrace extends the TTL for FindDead, because a poller may pause after a failure.
const deadGrace = 2 * services.DefaultTTL

// FindDead makes the roster list the failed machines whose heartbeats have stopped as silent. Such a report keeps its status, so
// that operators still see its error, but a stage must not wait for it. A machine that cannot be checked counts as alive.
// FindDead must precede Follow.
func (r *Roster) FindDead(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.client.Timeout)
	defer cancel()
	failed := slices.DeleteFunc(slices.Clone(r.Machines()), func(m Machine) bool { return m.Status != Failed })
	dead := map[string]services.Writer{}
	for _, m := range failed[:min(len(failed), deadChecksMax)] {
		instances := cmp.Or(r.catalog[Root+r.folder], r.catalog[services.Prefix])
		if isAlive, err := instances.IsRenewed(ctx, r.client.Store, Service, m.ID, deadGrace); err == nil && !isAlive {
			dead[m.ID] = m.Writer
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dead, r.listed = dead, nil
}

// Follow keeps the roster current until ctx ends or the user loses the permission.
func (r *Roster) Follow(ctx context.Context) error {
	return view.Follow(ctx, r.client.Store.WithoutSlots(), // it must not wait behind the machines
		view.Options{Key: r.scope.key, End: r.scope.end, Timeout: r.client.Timeout, Apply: r.apply})
}

func (r *Roster) apply(u view.Update) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.catalog.apply(r.scope, u)
	if u.Reset || len(u.Events) > 0 {
		r.listed = nil
	}
	for _, e := range u.Events {
		r.keepFailure(e.Kv)
	}
	return nil
}

// keepFailure remembers the error of a trial, which the next report may overwrite before anyone has called Machines.
func (r *Roster) keepFailure(pair *mvccpb.KeyValue) {
	if !bytes.Contains(pair.Value, []byte(`"note"`)) { // most reports have no error, and need not be decoded twice
		return
	}
	one := catalog{}
	one.apply(r.scope, view.ResetTo([]*mvccpb.KeyValue{pair}, 0))
	for _, m := range one.machines() {
		if m.Folder() == r.folder && m.Trial.Error != "" && r.failures[m.ID].Rollout != m.Trial.Rollout {
			r.failures[m.ID] = m.Trial
		}
	}
}

// Failure returns the first error that the report with an ID has had in a rollout, even if it no longer has it.
func (r *Roster) Failure(id string, rollout int64) (Trial, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t, ok := r.failures[id]
	return t, ok && t.Rollout == rollout
}

// Machines returns the reports in the order of their IDs. They are not compared with the store, so none is Current. The
// slice is shared, and must not be modified.
func (r *Roster) Machines() []Machine {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.listed == nil {
		r.listed = slices.DeleteFunc(r.catalog.machines(), func(m Machine) bool { return m.Folder() != r.folder })
		for i, m := range r.listed {
			if m.Status == Failed && r.dead[m.ID] == m.Writer {
				r.listed[i].Status = Silent
			}
		}
	}
	return r.listed
}
