package release

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/plan"
)

// Machine identifies a program that follows a folder.
type Machine struct {
	Name   string
	Target string // distinguishes the programs of one machine; default: the folder
	Tags   []string
}

func (f Folder) newReport(m Machine) (machines.Report, error) {
	r := machines.Report{Machine: m.Name, Target: cmp.Or(m.Target, f.Prefix), Tags: m.Tags, Prefixes: []string{f.Prefix}}
	return r, cmp.Or(CheckFolder(f.Prefix), r.Check())
}

// Content is the configuration of a machine.
type Content struct {
	Keys      map[string][]byte // by name; the values are shared, and must not be modified
	Revision  int64
	Release   int64 // 0 if the folder has none
	Candidate bool
}

// content lays the changes over a copy of the folder.
func (s Selection) content(keys map[string][]byte, revision int64) Content {
	c := Content{Keys: maps.Clone(keys), Revision: revision, Release: s.Release, Candidate: s.IsCandidate()}
	for name, value := range s.Changes {
		if value == nil {
			delete(c.Keys, name)
		} else {
			c.Keys[name] = value
		}
	}
	return c
}

// Handler is the program's side of Follow. Apply and Health are called on the goroutine of Follow.
type Handler struct {
	// Apply receives the first content, and each one with other keys or values. An error rejects it.
	Apply func(Content) error

	// Health, if not nil, is called after Apply, and every HealthInterval while the content is a candidate.
	Health func(context.Context) error

	// Accepted, if not nil, receives each content that has passed Apply and Health, unless it is a candidate.
	Accepted func(Content)

	// Failed, if not nil, receives the errors that Follow outlasts. It may be called concurrently.
	Failed func(error)
}

const (
	retryInterval = 10 * time.Second       // delay after the handler has failed
	outagePause   = 250 * time.Millisecond // delay after a request has failed

	// After a transaction that may be a part of a larger change, the keys must stay unchanged for settleTime. A folder
	// that keeps changing is delivered after settleMax.
	settleTime, settleMax = 250 * time.Millisecond, 5 * time.Second
)

// Follow delivers the folder to a program, and reports the results, until ctx ends or the user may not read the folder.
// A machine without a name sends no reports, and needs no other permission.
func (f Folder) Follow(ctx context.Context, m Machine, h Handler) error {
	report, err := f.newReport(m)
	if err != nil && m.Name != "" {
		return err
	}
	if h.Failed == nil {
		h.Failed = func(error) {}
	}
	fo := &follower{
		folder: f, handler: h, participant: f.Participant(m.Name),
		due: make(chan struct{}, 1), probe: make(chan struct{}, 1), reported: make(chan struct{}, 1),
	}
	fo.report.Store(&report)
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() { cancel(fo.copyFolder(ctx)) })
	denied := func(error) {}
	if m.Name != "" {
		denied = h.Failed
		wg.Go(func() { fo.sendReports(ctx) })
	}
	wg.Go(func() { fo.participant.Watch(ctx, func() { wake.Up(fo.due) }, denied) })
	for again := (<-chan time.Time)(nil); ; again = fo.deliver(ctx) {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-fo.due:
		case <-again:
		}
	}
}

type follower struct {
	// Immutable.
	folder               Folder
	handler              Handler
	participant          *Participant
	due, probe, reported chan struct{} // capacity 1

	applied map[string][]byte // what the handler has last accepted; nil after a rejection. Owned by deliver
	report  atomic.Pointer[machines.Report]

	mu struct {
		sync.Mutex
		keys          map[string][]byte // nil until the folder has been read
		changed, asOf int64
		unsettled     time.Time // when the keys began to change in large transactions; zero once they have settled
		lastEvent     time.Time
	}
}

func (fo *follower) copyFolder(ctx context.Context) error {
	o := view.Options{Timeout: fo.folder.Timeout, Probe: fo.probe}
	o.Key, o.End = view.Prefix(fo.folder.Prefix)
	o.Failed = func(err error) error {
		if isDenial(err) {
			return err
		}
		fo.handler.Failed(err)
		return nil
	}
	o.Current = func(asOf time.Time) {
		fo.mu.Lock()
		defer fo.mu.Unlock()
		hasSettled := asOf.Sub(fo.mu.lastEvent) >= settleTime || asOf.Sub(fo.mu.unsettled) >= settleMax
		if hasSettled && !fo.mu.unsettled.IsZero() {
			fo.mu.unsettled = time.Time{}
			wake.Up(fo.due)
		}
	}
	o.Apply = func(u view.Update) error {
		fo.mu.Lock()
		defer fo.mu.Unlock()
		if u.Reset {
			fo.mu.keys = map[string][]byte{}
		}
		var changed []*mvccpb.KeyValue
		for _, e := range u.Events {
			changed = append(changed, e.Kv)
			if name := string(e.Kv.Key[len(fo.folder.Prefix):]); e.Type == mvccpb.DELETE {
				delete(fo.mu.keys, name)
			} else {
				fo.mu.keys[name] = e.Kv.Value
			}
		}
		isFirst := fo.mu.asOf == 0
		if !isFirst && fo.mu.unsettled.IsZero() && plan.MayBeSplit(changed) {
			fo.mu.unsettled = time.Now()
		}
		fo.mu.asOf = u.Revision
		if u.Reset || len(u.Events) > 0 {
			fo.mu.changed, fo.mu.lastEvent = u.Revision, time.Now()
			wake.Up(fo.due)
		}
		return nil
	}
	return view.Follow(ctx, fo.folder.Store, o)
}

// deliver passes the current content to the handler. It returns when to do so again if nothing changes.
func (fo *follower) deliver(ctx context.Context) <-chan time.Time {
	fo.mu.Lock()
	keys, changed, asOf := maps.Clone(fo.mu.keys), fo.mu.changed, fo.mu.asOf
	isSettled := fo.mu.unsettled.IsZero()
	fo.mu.Unlock()
	if keys == nil {
		return nil
	}
	if !isSettled {
		wake.Up(fo.probe)
		return time.After(settleTime)
	}
	selection, err := fo.participant.Select(ctx, changed, asOf)
	broken := false
	switch {
	case errors.Is(err, ErrStale), failover.Transient(err):
		wake.Up(fo.probe)
		return time.After(outagePause)
	case err != nil:
		fo.handler.Failed(err)
	default:
		broken, err = fo.apply(ctx, selection.content(keys, changed))
	}
	report := *fo.report.Load()
	report.Record(changed, int64(len(keys)), err, broken)
	fo.participant.Record(&report, selection, err, broken)
	fo.report.Store(&report)
	wake.Up(fo.reported)

	switch {
	case err != nil && selection.IsCandidate():
		return time.After(0)
	case err != nil:
		return time.After(retryInterval)
	case selection.IsCandidate() && fo.handler.Health != nil:
		return time.After(HealthInterval)
	}
	return nil
}

func (fo *follower) apply(ctx context.Context, c Content) (broken bool, err error) {
	if fo.applied == nil || !maps.EqualFunc(fo.applied, c.Keys, bytes.Equal) {
		fo.applied = maps.Clone(c.Keys)
		if err := fo.handler.Apply(c); err != nil {
			fo.applied = nil
			return false, err
		}
	}
	if fo.handler.Health != nil {
		err = fo.handler.Health(ctx)
	}
	if err == nil && !c.Candidate && fo.handler.Accepted != nil {
		c.Keys = maps.Clone(fo.applied) // Apply may have kept the map
		fo.handler.Accepted(c)
	}
	return err != nil, err
}

// sendReports keeps the report in the store until ctx ends, and then withdraws it.
func (fo *follower) sendReports(ctx context.Context) {
	var sender machines.Sender
	for ctx.Err() == nil {
		next := machines.Interval
		if err := fo.folder.send(ctx, &sender, *fo.report.Load()); failover.Transient(err) {
			next = outagePause
		} else if err != nil && ctx.Err() == nil {
			fo.handler.Failed(err)
		}
		select {
		case <-ctx.Done():
		case <-fo.reported:
		case <-time.After(next):
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), machines.Interval)
	defer cancel()
	_ = sender.Withdraw(ctx, fo.folder.Store) // otherwise it expires
}

// send sends a report once. It returns a denial unless a rollout would read the report.
func (f Folder) send(ctx context.Context, sender *machines.Sender, r machines.Report) error {
	ctx, cancel := context.WithTimeout(ctx, min(f.Timeout, machines.Interval))
	defer cancel()
	err := sender.Send(ctx, f.Store, r)
	if err == nil && sender.OnlyShared() {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return err
}
