//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/test/internal/model"
)

// The keys of generated requests are below these prefixes and keysPrefix.
const (
	publicPrefix       = "/shop/public/" // the other team may read it
	inboxPrefix        = "/shop/inbox/"  // the other team may write it
	carelessKeysPrefix = "/" + carelessName + "/keys/"
)

// retention is that of the members' automatic compaction.
const retention = 5 * time.Minute

// accessOf returns the permissions that provision and shareKeys give to a user.
func (w *world) accessOf(user string) model.Access {
	own := "/" + user + "/"
	switch {
	case user == rootUser || !w.has(withPasswords):
		return model.Access{Root: true}
	case user == carelessName:
		return model.Access{Read: []string{own, publicPrefix}, Write: []string{own, inboxPrefix}}
	}
	return model.Access{Read: []string{own}, Write: []string{own}}
}

func (w *world) shareKeys() {
	w.insist("", "role grant-permission %s read --prefix %s", carelessName, publicPrefix)
	w.insist("", "role grant-permission %s write --prefix %s", carelessName, inboxPrefix)
}

// history is what clients have done with the generated keys, and seen of them.
type history struct {
	mu          sync.Mutex
	generations []*generation
	superseded  bool
}

// A generation is a set of keys, and their ledger. The next one begins with unused keys whenever the store may have lost
// writes, or a compaction has overtaken the recording.
type generation struct {
	*model.Ledger
	w     *world
	epoch int64
}

// epoch changes when the store may lose writes, which is at the end of an odd era.
func (w *world) epoch() int64 { return w.era.Load() / 2 }

// isCurrent closes the ledger once the epoch has changed. It must be called before the ledger gets anything from the store.
func (g *generation) isCurrent() bool {
	if g.w.epoch() != g.epoch {
		g.Close()
	}
	return g.w.epoch() == g.epoch
}

func (h *history) all() []*generation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.generations)
}

// latest returns the last generation, which may have ended.
func (h *history) latest() *generation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.generations[len(h.generations)-1]
}

// counts returns the numbers of checked responses and events, by "KIND PROTOCOL".
func (h *history) counts() map[string]int {
	sums := map[string]int{}
	for _, g := range h.all() {
		for name, n := range g.Counts() {
			sums[name] += n
		}
	}
	return sums
}

// excuseReads exempts reads from G1 until end is called, since a superseded cluster still serves its data.
func (w *world) excuseReads() (end func()) {
	h := &w.history
	set := func(superseded bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.superseded = superseded
		h.generations[len(h.generations)-1].SetSuperseded(superseded)
	}
	set(w.exempts("the reads during a cutover", true))
	return func() { set(false) }
}

// startHistory starts the observer's recording, and waits until it works.
func (w *world) startHistory() {
	w.running.Go(func() {
		for ok := true; ok; ok = pause.For(w.ctx, 250*time.Millisecond) {
			if g := w.newGeneration(); g != nil {
				g.record()
				g.Close()
			}
		}
	})
	w.await(progress, recoveryTime, func() error {
		if len(w.history.all()) == 0 {
			return errors.New("the observer cannot read")
		}
		return nil
	})
	w.editFolder()
	w.checkHistory() // which waits for the event of that edit
}

// currentRevision returns a revision that includes all acknowledged writes.
func (w *world) currentRevision() (int64, error) {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	r, err := w.observer.Get(ctx, keysPrefix)
	if err != nil {
		return 0, err
	}
	return r.Header.Revision, nil
}

// newGeneration returns nil if the cluster does not respond.
func (w *world) newGeneration() *generation {
	h, epoch := &w.history, w.epoch()
	start, err := w.currentRevision()
	if err != nil || w.epoch() != epoch {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	options := model.Options{Start: start, Retention: retention}
	for _, prefix := range []string{keysPrefix, carelessKeysPrefix, publicPrefix, inboxPrefix} {
		options.Prefixes = append(options.Prefixes, fmt.Sprintf("%s%d/", prefix, len(h.generations)))
	}
	g := &generation{model.NewLedger(options), w, epoch}
	g.SetSuperseded(h.superseded)
	for _, earlier := range h.generations {
		g.Compacting(earlier.Recorded()) // its compactions may arrive late, at a store that uses the revisions again
	}
	h.generations = append(h.generations, g)
	return g
}

// record gives the ledger the events of all keys, and checks it every second, until the generation or the run ends.
func (g *generation) record() {
	w := g.w
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	responses := g.watchAll(ctx)
	for ctx.Err() == nil && g.isCurrent() {
		select {
		case <-ticker.C:
			w.checkLedgers()
			if responses == nil {
				responses = g.watchAll(ctx)
			}
		case r, ok := <-responses:
			if !g.isCurrent() {
				return
			}
			g.Record(r.Events)
			if r.CompactRevision != 0 {
				w.logf("a compaction at revision %d has overtaken the recording at %d", r.CompactRevision, g.Recorded())
				if !g.MayHaveCompacted(r.CompactRevision) {
					w.broken(completeWatches, errors.New("nothing has requested that compaction"))
				}
				return
			} else if !ok {
				responses = nil
			}
		}
	}
}

// watchAll watches all keys after the last recorded revision. It does not wait for the cluster, as Watch would.
func (g *generation) watchAll(ctx context.Context) clientv3.WatchChan {
	responses, from := make(chan clientv3.WatchResponse), g.Recorded()+1
	g.w.running.Go(func() {
		defer close(responses)
		for r := range g.w.observer.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(from)) {
			select {
			case responses <- r:
			case <-ctx.Done():
			}
		}
	})
	return responses
}

// checkLedgers checks G1 to G3 and G11 as far as the events are recorded.
func (w *world) checkLedgers() {
	for _, g := range w.history.all() {
		err := g.Check()
		switch {
		case errors.Is(err, model.ErrCause):
			w.broken(writesOnce, err)
		case errors.Is(err, model.ErrEvents):
			w.broken(completeWatches, err)
		case errors.Is(err, model.ErrAccess):
			w.broken(separateTeams, err)
		}
		w.broken(linearizableKeys, err)
	}
}

// checkHistory waits until the recording has caught up, and checks all calls that have returned. The cluster must work.
func (w *world) checkHistory() {
	var g *generation
	var revision int64
	w.await(completeWatches, recoveryTime, func() (err error) {
		if latest := w.history.latest(); latest != g || revision == 0 {
			g = latest
			if revision, err = w.currentRevision(); err != nil {
				return err
			}
			pause.Until(w.ctx, 10*time.Millisecond, time.Second, func() bool { return g.Recorded() >= revision })
		}
		if !g.isCurrent() || g.Recorded() < revision {
			return fmt.Errorf("the watch of all keys has reached revision %d of %d", g.Recorded(), revision)
		}
		return nil
	})
	w.checkLedgers()
	if !w.exempts("the expiry of generated leases beside a fault", !w.isCalmSince(w.now()-3*model.LeaseSecondsMax*time.Second)) {
		const delay = 5 * time.Second
		err := g.CheckExpiry(delay)
		if w.exempts("half of a lease's TTL beside planned work", err != nil && isPlanned(w.schedule)) {
			err = g.CheckExpiryAfterTransfer(delay)
		}
		w.broken(linearizableKeys, err)
	}
}

// watchGenerations returns a receiver for a watcher of keysPrefix that may outlast generations. Unless it ends with an
// error, it must deliver the whole of each.
func (w *world) watchGenerations(c model.Client, q *pb.WatchCreateRequest) (receive func(*pb.WatchResponse)) {
	var watchers []*model.Watcher
	return func(r *pb.WatchResponse) {
		for i, g := range w.history.all() {
			if i == len(watchers) {
				watchers = append(watchers, g.Watch(c, q, nil))
			}
			g.isCurrent()
			watchers[i].Receive(r)
		}
	}
}

// compactHistory sends generated compactions, and then compacts all recorded revisions with the command.
func (w *world) compactHistory() {
	_ = w.machines[operatorName].start().run(func(p *process) error {
		c := p.connect(rootUser)
		defer c.Close()
		s, random := p.newSession(rootUser, newClientProtocol(c)), w.newRandom()
		for range 3 {
			s.sendOne(p.ctx, random, func(g *model.Generator) call { return s.protocol.(grpcProtocol).call(g.Compaction(), false) })
		}
		return nil
	})
	w.compactRecorded()
}

func (w *world) compactRecorded() {
	g := w.history.latest()
	if revision := g.Recorded(); g.isCurrent() {
		g.Compacting(revision)
		w.operate(rootUser, "", "compaction %d", revision)
	}
}
