package member

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// facts collects what this member knows of itself for package health, and asks other members for theirs.
type facts struct {
	// Immutable once the member runs.
	*node
	spare       time.Duration // see Options
	priority    int           // see Options
	metrics     *metrics
	syncSeconds *metric.Histogram // durations of log syncs
	hub         *watch.Hub
	progress    *progress
	hold        *formatHold
	disks       *disks
	settings    func() leader.AutopilotSettings
	lost        func() error          // see storage.lost
	restoring   func() bool           // see applied.restoring
	describe    func(*health.Facts)   // see Member.Describe; nil: nothing to add
	outlook     func() health.Outlook // see Member.DescribeOutlook; nil: unknown

	asker health.Asker
}

// brief returns this member's health facts, without those that the server adds. It does not block.
func (fs *facts) brief() health.Facts {
	s := fs.replica.Status()
	total, used := fs.machine.Size()
	syncs, seconds, _ := fs.syncSeconds.Read()
	f := health.Facts{
		Term: s.Term, Committed: s.Commit, Total: total, Used: used,
		Watchers: fs.hub.Watchers(), Events: fs.hub.Events(), Writes: fs.metrics.puts.Value() + fs.metrics.deletes.Value(),
		Syncs: &health.Syncs{Count: syncs, Seconds: seconds}, DiskFull: fs.disks.full.Load(),
		DiskSpare: new(fs.disks.spare.Load()), DiskMissing: fs.disks.missingBytes(), Restoring: fs.restoring(),
		Spare: fs.spare, Priority: fs.priority, Quota: fs.settings().QuotaBytes,
		HoldsFormat: fs.hold.holds(), InheritsHold: inheritsHold(fs.view()),
		Progress: fs.progress.current(), History: fs.view().Lineage.ID,
	}
	if fs.witness {
		f.LogFrom = fs.replica.FirstIndex()
	}
	f.Unreached = fs.progress.unreached()
	f.Leaderless = time.Duration(fs.replica.TicksWithoutLeader()) * fs.tick
	for _, one := range fs.view().Members() {
		if fs.connected(uint64(one.ID)) {
			f.Reaches = append(f.Reaches, uint64(one.ID))
		}
	}
	peers := fs.peerStatus()
	resumed := fs.progress.justResumed()
	for _, p := range peers {
		if p.ReportsRemoval {
			f.Removed = append(f.Removed, p.ID)
		}
		if resumed || unsettled(p) {
			f.Unsettled = append(f.Unsettled, p.ID)
		}
		if p.DialError != nil {
			link := health.Link{To: p.ID, Since: p.DialFailing, Error: p.DialError.Error(), Connected: !p.Active.IsZero()}
			f.Links = append(f.Links, link)
		}
	}
	if s.Leader == s.ID {
		f.Logs = map[uint64]uint64{s.ID: s.Commit}
		for _, p := range peers {
			f.Logs[p.ID] = progressOf(s, p.ID).Match
		}
	}
	return f
}

// unsettled reports whether the connection to a member has changed within health.SettleTime.
func unsettled(p peer.Status) bool {
	recent := func(at time.Time) bool { return time.Since(at) < health.SettleTime }
	if p.Active.IsZero() {
		return recent(p.LastAnswer) // a connection that has timed out was silent for longer
	}
	return recent(p.Active) || recent(p.DialFailing)
}

// progressOf returns what a leader knows of the log of another member, or the zero value.
func progressOf(s *replica.Status, id uint64) replica.Progress {
	if i := slices.IndexFunc(s.Progress, func(p replica.Progress) bool { return p.ID == id }); i >= 0 {
		return s.Progress[i]
	}
	return replica.Progress{}
}

// DescribeOutlook sets the source of health.Facts.Outlook. It must be called before Run.
func (m *Member) DescribeOutlook(outlook func() health.Outlook) { m.facts.outlook = outlook }

// full returns this member's health facts, including those that the server adds.
func (fs *facts) full() health.Facts {
	var outlook health.Outlook
	if fs.outlook != nil {
		outlook = fs.outlook() // first, because it may wait, and the other facts must be current
	}
	f := fs.brief()
	f.Outlook = outlook
	if fs.describe != nil {
		fs.describe(&f)
	}
	if f.Machine != nil {
		f.Machine.DataLost = fs.lost() != nil
	}
	return f
}

func (fs *facts) handleFacts(_ context.Context, request []byte) ([]byte, error) {
	if string(request) == health.Brief {
		return json.Marshal(fs.brief())
	}
	return json.Marshal(fs.full())
}

// ask asks another member for its facts.
func (fs *facts) ask(ctx context.Context, id state.MemberID) (health.Facts, error) {
	return fs.asker.Ask(ctx, uint64(id), fs.callTo(id))
}

func (fs *facts) callTo(id state.MemberID) health.Call {
	return func(ctx context.Context, method string, request []byte) ([]byte, error) {
		return fs.call(ctx, id, method, request)
	}
}

// briefTimeout is how long a member may take to answer the autopilot.
const briefTimeout = time.Second

// askBriefly returns the facts of a member, this one included, that the autopilot needs.
func (fs *facts) askBriefly(ctx context.Context, id state.MemberID) (health.Facts, error) {
	if uint64(id) == fs.id {
		return fs.brief(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, briefTimeout)
	defer cancel()
	return health.AskBriefly(ctx, fs.callTo(id))
}

// askAll returns the brief facts of each member, in the order of the view. They are empty for one that
// does not respond.
func (fs *facts) askAll(ctx context.Context, view *state.View) []health.Facts {
	all := make([]health.Facts, len(view.Members()))
	var calls sync.WaitGroup
	for i, one := range view.Members() {
		if uint64(one.ID) == fs.id || fs.connected(uint64(one.ID)) {
			calls.Go(func() {
				all[i], _ = fs.askBriefly(ctx, one.ID) // the member may just have become unreachable
			})
		}
	}
	calls.Wait()
	return all
}
