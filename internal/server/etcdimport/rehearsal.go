package etcdimport

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A rehearsal converts the committed part of etcd's data in the background, and then keeps its loader open. So the
// result can be compared with other members while etcd still serves, and the takeover only has to add the last entries.
type rehearsal struct {
	cancel    context.CancelFunc
	converted chan struct{} // closed when the committed entries are applied
	ending    chan ending
	done      chan struct{} // closed when the files are staged, or err is set
	err       error
	markers   markers // set before the view

	mu struct {
		sync.Mutex
		view *state.View // nil before converted is closed, and once the state changes again
		last keyHash     // the latest result of hash
	}
}

// An ending completes a rehearsal.
type ending struct {
	entries iter.Seq2[etcdwal.Entry, error] // These follow source.committed.
	last    lineage.EtcdPosition            // The log ends here.
	term    uint64                          // No etcd leader has had a later term.
	members []etcdMember

	database *ownerDatabase // nil unless the log is another member's
}

// rehearse starts a rehearsal. The caller must stop it.
func (c *conversion) rehearse(ctx context.Context) *rehearsal {
	r := &rehearsal{converted: make(chan struct{}), ending: make(chan ending), done: make(chan struct{})}
	ctx, r.cancel = context.WithCancel(ctx)
	c.Logger.Info(phaseConverting.String())
	go func() {
		defer close(r.done)
		id := bootstrap.Identity{Cluster: c.source.log.Cluster, Member: c.source.log.Member}
		r.err = c.files.Stage(id, func(m *state.Machine, l *state.Loader) error { return r.load(ctx, c, m, l) })
	}()
	return r
}

func (r *rehearsal) load(ctx context.Context, c *conversion, m *state.Machine, l *state.Loader) error {
	began := time.Now()
	replayed, err := c.source.load(ctx, c.read, c.source.committed(), m, l)
	if err != nil {
		return err
	}
	defer replayed.v2.close()
	if err := cmp.Or(l.Commit(), c.source.checkContent(c.Settings, replayed)); err != nil {
		return err
	}
	if len(c.source.members.all) > 1 { // a single member compares nothing, and its clients are waiting
		if r.markers, err = c.source.readMarkers(); err != nil {
			return err
		}
		replayed.markers = r.markers
	}
	c.Logger.Info("converted the data of etcd", "revision", l.Revision(), "took", time.Since(began))

	r.setView(m.View())
	close(r.converted)
	select {
	case <-ctx.Done():
		r.setView(nil)
		return ctx.Err()
	case e := <-r.ending:
		r.setView(nil)
		return c.complete(ctx, replayed, e)
	}
}

// setView replaces the view that hash reads. It waits for a running hash to finish.
func (r *rehearsal) setView(v *state.View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.view = v
}

// finish stages the files of a member that takes over.
func (r *rehearsal) finish(e ending) error {
	select {
	case r.ending <- e:
	case <-r.done:
	}
	<-r.done
	return r.err
}

// stop ends the rehearsal, and deletes its files unless it has finished. r may be nil.
func (r *rehearsal) stop() {
	if r != nil {
		r.cancel()
		<-r.done
	}
}

// hash is the hasher of the converted keys. It uses the nearest revision and compaction that they permit.
func (r *rehearsal) hash(_ context.Context, want keyHash) (h keyHash, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := r.mu.view
	if v == nil {
		return h, errIncomparable
	}
	h.Revision = min(cmp.Or(want.Revision, math.MaxInt64), int64(v.Revision))
	h.Compacted = max(want.Compacted, int64(v.Compacted))
	switch {
	case h.Compacted > h.Revision:
		return h, errIncomparable
	case h.coversSame(r.mu.last):
		return r.mu.last, nil
	}
	if h.Sum, err = r.markers.hash(v, state.Revision(h.Revision), state.Revision(h.Compacted)); err == nil {
		r.mu.last = h
	}
	return h, err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// ownEnding returns the ending with the rest of this member's log, for a cluster with these members.
func (s *source) ownEnding(members []etcdMember) ending {
	return ending{
		entries: s.log.Entries(s.committed(), s.log.Last()),
		last:    lineage.EtcdPosition{Term: s.log.LastTerm(), Index: max(s.log.Last(), s.facts.applied)},
		term:    s.log.Term, members: members,
	}
}

// complete applies the last entries, and writes the first state of the cluster. Its term and index continue etcd's,
// because clients such as Patroni reject lower ones from the same cluster.
func (c *conversion) complete(ctx context.Context, r *replay, e ending) error {
	if e.database != nil {
		e.entries = e.database.verify(r, c.source.committed(), e.entries)
	}
	if err := r.entries(ctx, c.read, e.entries, c.source.committed(), e.last.Index); err != nil {
		return err
	}
	if err := c.source.checkContent(c.Settings, r); err != nil {
		return err
	}
	if err := beginHistory(r, e.last); err != nil {
		return err
	}
	v2Keys, err := c.convertV2(r)
	if err != nil {
		return err
	}
	r.loader.HoldFormat() // members that are swapped later may run the previous release
	first := genesis(c.source.log.Cluster, e.members)
	first.Index, first.Term = state.Index(e.last.GenesisIndex()), state.Term(max(e.term, e.last.Term)+1)
	s, err := c.source.finish(r, first)
	if err != nil {
		return err
	}
	c.Logger.Info("applied the last entries of etcd", "last-term", e.last.Term, "last-entry", e.last.Index,
		"revision", s.Revision, "keys", s.Keys, "leases", s.Leases, "users", s.Users, "v2-keys", v2Keys)
	if len(s.Alarms) > 0 {
		c.Logger.Warn("the alarms of etcd were cleared", "alarms", s.Alarms)
	}
	return nil
}

// beginHistory gives the state a history ID whose parent is a position in etcd's log. Only one member writes the first
// state, so the ID need not wait for a quorum, and two takeovers of one cluster never accept each other.
func beginHistory(r *replay, continued lineage.EtcdPosition) error {
	earlier := r.machine.View().Lineage.Ancestors // etcd may have been restored from a snapshot of kvorum.
	if err := r.loader.Continue(lineage.Lineage{ID: continued.ID(), Ancestors: earlier}); err != nil {
		return err
	}
	q := state.HistoryRequest{Origin: lineage.Restored}
	rand.Read(q.ID[:])
	out, err := r.loader.Apply(state.Command{Kind: state.SetHistory, Principal: state.Cluster, Encoded: q.Append(nil)})
	if out.Refusal != nil {
		return fmt.Errorf("set the history ID: %w", out.Refusal)
	}
	return err
}

// convertV2 copies the keys of the v2 store if etcd served them, and returns their number.
func (c *conversion) convertV2(r *replay) (int, error) {
	hasKeys, _, err := r.v2.describe()
	if err != nil {
		return 0, err
	}
	if !servedV2(c.Settings) {
		if hasKeys {
			c.Logger.Warn("v2 keys were not converted, because etcd serves them only with --enable-v2")
		}
		return 0, nil
	}
	if hasKeys || c.Settings.IsSet("enable-v2") { // The revision is also the index that v2 clients see.
		if err := r.loader.Skip(state.Revision(r.v2.next)); err != nil {
			return 0, err
		}
	}
	copied, conflicts, err := r.v2.copyTo(r.loader)
	if len(conflicts) > 0 {
		c.Logger.Warn("v2 keys were not converted, because v3 keys have the same names", "keys", conflicts)
	}
	return copied, err
}

// servedV2 reports whether the v2 store is in use. Under the name etcd, the settings are those that etcd had, and its
// default is to disable that API.
func servedV2(s *config.Server) bool {
	if s.IsSet("enable-v2") {
		return s.Requests.EnableV2
	}
	return !s.EtcdLayout
}
