package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// heldFormat is the last data format in which members and proxies compete for a queue.
const heldFormat = 10

// An upgrade is the progress of a run from heldFormat to the newest format.
type upgrade struct {
	isPending atomic.Bool // the operator has not yet seen the newest format
	released  sync.Map    // the names of the members whose --hold-format was removed
}

// drawHeldFormat selects half of the planned runs that have a rolling restart, unless a cutover replaces the data before it. It omits
// those with distant members, where a busy queue of that format can starve a producer; see docs/reference/queues.md.
func (g *generator) drawHeldFormat() {
	i := slices.IndexFunc(g.Steps, func(s step) bool { return s.Action == "rolling-restart" || s.Action == "planned-cutover" })
	if i >= 0 && g.Steps[i].Action == "rolling-restart" && !g.has(withDistance) && g.randomFor(withHeldFormat).IntN(2) == 0 {
		g.Setup = append(g.Setup, withHeldFormat)
	}
}

// createHeldCluster gives each member an empty store in heldFormat, as a restore would. A bootstrap ignores --hold-format.
func (w *world) createHeldCluster() {
	var entries []string
	for _, name := range memberNames {
		entries = append(entries, name+"="+w.machines[name].url(peerPort))
	}
	seeds, err := config.ParseInitialCluster(strings.Join(entries, ","))
	must(err)
	var members []state.Member
	for _, seed := range seeds {
		members = append(members, state.Member{ID: state.MemberID(seed.MemberID(config.DefaultToken)), PeerURLs: seed.PeerURLs})
	}
	for _, seed := range seeds {
		id := bootstrap.Identity{Cluster: seeds.ClusterID(config.DefaultToken), Member: seed.MemberID(config.DefaultToken)}
		must(bootstrap.Fill(w.machines[seed.Name].dataDir(), id, func(_ *state.Machine, l *state.Loader) error {
			genesis := member.Genesis(id.Cluster, members)
			genesis.Format = heldFormat
			l.HoldFormat()
			return l.FinishOnDisk(genesis)
		}))
	}
	w.upgrade.isPending.Store(true)
}

// holdsFormat reports whether a server starts with --hold-format.
func (m *machine) holdsFormat() bool {
	_, isReleased := m.w.upgrade.released.Load(m.name)
	return m.isMember() && m.w.upgrade.isPending.Load() && !isReleased
}

// releaseFormat removes --hold-format from the settings of a member. Until the last one restarts, the format must not change.
func (w *world) releaseFormat(name string) {
	if !w.upgrade.isPending.Load() {
		return
	}
	w.upgrade.released.Store(name, true)
	if err := w.probeQueueCommands(w.ctx); !queue.LacksService(err) {
		w.unnoticed(errors.Join(fmt.Errorf("the format has changed although %s holds it", name), err))
	}
}

// awaitRaise waits for the newest format, once no member holds the earlier one.
func (w *world) awaitRaise() {
	if !w.upgrade.isPending.Load() {
		return
	}
	w.eventually(progress, func(ctx context.Context) error {
		w.beBusy()
		return w.probeQueueCommands(ctx)
	})
	w.upgrade.isPending.Store(false)
	w.logf("the format is raised")
	w.tally.add(checked+"raises of the format", 1)
}

// probeQueueCommands succeeds if the state machine executes the commands of queues. It writes nothing.
func (w *world) probeQueueCommands(ctx context.Context) error {
	queues := queuepb.NewQueuesClient(w.observer.Etcd().ActiveConnection())
	_, err := queues.Claim(ctx, &queuepb.ClaimRequest{Queue: tenancyName, Probe: true})
	return err
}
