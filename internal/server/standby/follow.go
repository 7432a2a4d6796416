// Package standby keeps a cluster equal to another one, an etcd or a kvorum: with the same
// keys, revisions, leases and users. The leader reads from the other cluster, the source, and
// proposes what it has read. See docs/decisions/0020-follow.md.
//
// FO1: each command continues at the revision that the one before has reached, so no change is
// left out or applied twice, whatever happens to leaders and connections.
// FO2: once writes at the source are stopped, only an operator permits them again. So there are
// never two clusters that accept writes.
// FO3: the users arrive in the first command of a copy, so no key of the source is stored without their protection.
package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// Member is the member of this cluster. Its methods may be called concurrently.
type Member interface {
	View() *state.View

	// Propose returns the outcome of a command once it is committed and applied here.
	Propose(ctx context.Context, command []byte) (state.Outcome, error)

	// Barrier returns when everything that was committed before the call is applied here.
	Barrier(ctx context.Context) error

	// CallLeader calls local on the leader, which other members reach by the name of the
	// method.
	CallLeader(ctx context.Context, method string, body []byte, local func(context.Context, []byte) ([]byte, error)) ([]byte, error)
}

// Options of a Follower.
type Options struct {
	Source clientv3.Config // without endpoints, the cluster follows none
	Dir    string          // directory for a temporary snapshot of the source

	NewClient func(clientv3.Config) (*clientv3.Client, error) // default clientv3.New; tests simulate one

	Metrics *metric.Registry
	Log     *slog.Logger
}

// Follower follows the source while this member leads.
type Follower struct {
	// Immutable after New.
	o      Options
	member Member

	promoting sync.Mutex // held by promote

	dialer atomic.Pointer[resolve.Dialer] // for the network of the server; set by Run

	mu struct {
		sync.Mutex
		term           state.Term // the term in which Run follows the source, or 0
		sourceRevision state.Revision
		synced         time.Time // when the state last had all changes of the source
		failure        string    // why it does not follow
	}
}

// New returns a Follower whose Run has to be called while this member leads.
func New(o Options, m Member) *Follower {
	if o.NewClient == nil {
		o.NewClient = clientv3.New
	}
	f := &Follower{o: o, member: m}
	f.registerMetrics(o.Metrics)
	return f
}

// URLs returns the endpoints of a configuration as text.
func URLs(c clientv3.Config) string { return strings.Join(c.Endpoints, ",") }

const (
	retryInterval  = time.Second
	requestTimeout = 5 * time.Second // timeout for one call to the source
)

var (
	errPromoted  = errors.New("this cluster was promoted")
	errCompacted = errors.New("the source has compacted changes that were not read yet")
	errStalled   = errors.New("a revision of the source does not arrive")
)

// Run is the task of the leader that follows the source until the cluster is promoted.
func (f *Follower) Run(ctx context.Context, term state.Term) error {
	f.dialer.Store(resolve.NewDialer(ctx))
	f.mu.Lock()
	f.mu.term = term
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		f.mu.term, f.mu.failure, f.mu.synced, f.mu.sourceRevision = 0, "", time.Time{}, 0
		f.mu.Unlock()
	}()
	if len(f.o.Source.Endpoints) == 0 {
		if !f.member.View().Following() {
			return nil
		}
		f.fail(errors.New("the leader was started without --follow"))
		<-ctx.Done()
	}
	behind, stalled := false, false
	for ctx.Err() == nil {
		err := f.session(ctx, term, behind)
		if errors.Is(err, errPromoted) {
			return nil
		}
		// The last revisions of a store that was restored or copied may have no changes. A
		// watch does not show them, but a copy does.
		again := errors.Is(err, errStalled)
		behind = errors.Is(err, errCompacted) || (stalled && again)
		stalled = again
		if ctx.Err() == nil && !behind {
			f.fail(err)
			pause.For(ctx, retryInterval)
		}
	}
	return ctx.Err()
}

// fail records why the source is not followed. nil means that it is.
func (f *Follower) fail(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	f.mu.Lock()
	changed := text != f.mu.failure
	f.mu.failure = text
	f.mu.Unlock()
	if changed && err != nil {
		f.o.Log.Warn("cannot follow the other cluster", "source", URLs(f.o.Source), "error", err)
	}
}

// session follows the source until something fails. behind is set if the source has compacted
// changes that are missing here.
func (f *Follower) session(ctx context.Context, term state.Term, behind bool) error {
	if err := f.ready(ctx); err != nil {
		return err
	}
	src, err := f.connect(ctx, f.o.Source)
	if err != nil {
		return err
	}
	defer src.close()
	if _, err := f.check(ctx, src); err != nil {
		return err
	}
	if now := f.member.View().Follow(); behind || now.Source == "" || now.Copying {
		if err := f.copy(ctx, term, src); err != nil {
			return err
		}
	} else if source := URLs(f.o.Source); source != now.Source {
		if err := f.propose(ctx, term, &commandpb.FollowRequest{Source: source, Cluster: now.Cluster}); err != nil {
			return err
		}
	}
	f.fail(nil)
	f.o.Log.Info("following the other cluster", "source", URLs(f.o.Source), "revision", f.member.View().Revision)
	g, ctx := errgroup.WithContext(ctx)
	changes := make(chan clientv3.WatchResponse, responsesMax)
	p := f.pieces(ctx, term)
	p.source = src
	after := p.last
	g.Go(func() error { return f.watch(ctx, src, after, changes) })
	g.Go(func() error { return f.applyChanges(p, changes) })
	g.Go(func() error { return f.poll(ctx, src) })
	g.Go(func() error { return f.syncLoop(ctx, term, src) })
	return g.Wait()
}

// ready waits until the state is up to date.
func (f *Follower) ready(ctx context.Context) error {
	if err := f.member.Barrier(ctx); err != nil {
		return err
	}
	switch view := f.member.View(); {
	case view.Follow().Promoted:
		return errPromoted
	case view.Follow().Source == "" && !view.Empty():
		return fault.NotEmpty
	}
	return nil
}

// check returns the last revision of the source, or an error unless it is the cluster that was
// followed before.
func (f *Follower) check(ctx context.Context, src *source) (state.Revision, error) {
	view := f.member.View()
	last, cluster, err := src.revision(ctx)
	switch {
	case err != nil:
		return 0, err
	case view.Follow().Cluster != 0 && view.Follow().Cluster != cluster:
		return 0, otherCluster(cluster)
	case last < view.Revision:
		return 0, fmt.Errorf("it has lost changes: its revision is %d, but this cluster has %d", last, view.Revision)
	}
	return last, f.checkHistory(ctx, src)
}

func otherCluster(id uint64) error {
	return fmt.Errorf("its address now belongs to another cluster, with the ID %x", id)
}

// propose proposes a piece of the source's state. A refusal is an error.
func (f *Follower) propose(ctx context.Context, term state.Term, q *commandpb.FollowRequest) error {
	command, err := state.Command{Kind: state.FollowSource, Principal: state.Cluster, Term: term, Request: q}.Append(nil)
	if err != nil {
		return err
	}
	out, err := f.member.Propose(ctx, command)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	if err != nil && f.member.View().Follow().Promoted {
		return errPromoted
	}
	return err
}

// Methods of calls to the leader.
const (
	CallStatus  = "follow-status"
	CallPromote = "follow-promote"
)

// Status returns what the leader knows, or without a leader what this member knows.
func (f *Follower) Status(ctx context.Context) *followpb.StatusResponse {
	own := f.ownStatus()
	if (own.Source == "" && len(f.o.Source.Endpoints) == 0) || own.Promoted {
		return own
	}
	r, err := call(ctx, f.member, CallStatus, new(followpb.StatusRequest), new(followpb.StatusResponse), f.HandleStatus)
	if err != nil {
		own.Error = fmt.Sprintf("the leader does not respond: %v", err)
		return own
	}
	return r
}

// HandleStatus answers CallStatus.
func (f *Follower) HandleStatus(context.Context, []byte) ([]byte, error) {
	return marshal(f.ownStatus()), nil
}

func (f *Follower) ownStatus() *followpb.StatusResponse {
	view := f.member.View()
	follow := view.Follow()
	r := &followpb.StatusResponse{Source: follow.Source, Copying: follow.Copying, Promoted: follow.Promoted, Revision: int64(view.Revision)}
	if source := URLs(f.o.Source); state.CheckCopied(view, source) != nil {
		r.Source, r.Copying = cmp.Or(r.Source, source), true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	r.SourceRevision, r.Error = int64(f.mu.sourceRevision), f.mu.failure
	if !f.mu.synced.IsZero() {
		r.Lag = max(1, time.Since(f.mu.synced).Milliseconds())
	}
	return r
}
