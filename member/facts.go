package member

import (
	"context"
	"encoding/json"
	"time"

	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/state"
)

// Describe sets the function that adds to the facts of this member what only its server knows. It must
// be called before Run.
func (m *Member) Describe(add func(*health.Facts)) { m.describe = add }

// BriefFacts returns what this member knows of itself without its server. It does not block.
func (m *Member) BriefFacts() health.Facts {
	s := m.Status()
	total, used := m.Size()
	syncs, seconds, _ := m.syncSeconds.Read()
	f := health.Facts{
		Term: uint64(s.Term), Committed: uint64(s.Committed), Total: total, Used: used,
		Watchers: m.hub.Watchers(), Events: m.hub.Events(), Writes: m.metrics.puts.Value() + m.metrics.deletes.Value(),
		Syncs: &health.Syncs{Count: syncs, Seconds: seconds}, Spare: m.o.Spare, HoldsFormat: m.holdsFormat(), Priority: m.o.Priority, Quota: m.autopilot.Settings().QuotaBytes,
		InheritsHold: inheritsHold(m.View()), DiskFull: m.diskFull.Load(), Progress: m.progress(), History: m.View().Lineage.ID,
	}
	if m.o.Witness {
		f.LogFrom = m.replica.FirstIndex()
	}
	f.Leaderless = time.Duration(m.replica.TicksWithoutLeader()) * m.o.Replica.Tick
	for _, one := range m.View().Members() {
		if m.connected(uint64(one.ID)) {
			f.Reaches = append(f.Reaches, uint64(one.ID))
		}
	}
	if m.peers != nil {
		for _, p := range m.peers.Status() {
			if p.ReportsRemoval {
				f.Removed = append(f.Removed, p.ID)
			}
			if p.DialError != nil {
				f.Links = append(f.Links, health.Link{To: p.ID, Since: p.DialFailing, Error: p.DialError.Error(), Connected: !p.Active.IsZero()})
			}
		}
	}
	if s.Leader == s.Member {
		f.Logs = map[uint64]uint64{uint64(s.Member): f.Committed}
		for _, p := range m.Traffic().Peers {
			f.Logs[uint64(p.ID)] = uint64(p.Log)
		}
	}
	return f
}

// Facts returns what this member and its server know of it.
func (m *Member) Facts() health.Facts {
	f := m.BriefFacts()
	if m.describe != nil {
		m.describe(&f)
	}
	if f.Machine != nil {
		f.Machine.DataLost = m.storage.lost() != nil
	}
	return f
}

func (m *Member) handleFacts(_ context.Context, request []byte) ([]byte, error) {
	if string(request) == health.Brief {
		return json.Marshal(m.BriefFacts())
	}
	return json.Marshal(m.Facts())
}

// handleCondition answers the leader of an older version.
func (m *Member) handleCondition(context.Context, []byte) ([]byte, error) {
	return json.Marshal(m.BriefFacts())
}

// FactsOf asks another member for its facts.
func (m *Member) FactsOf(ctx context.Context, id state.MemberID) (health.Facts, error) {
	return m.health.asker.Ask(ctx, uint64(id), m.callTo(id))
}

func (m *Member) callTo(id state.MemberID) health.Call {
	return func(ctx context.Context, method string, request []byte) ([]byte, error) {
		return m.Call(ctx, id, method, request)
	}
}

// briefTimeout is how long a member may take to answer the autopilot.
const briefTimeout = time.Second

// askBriefly returns the facts of a member, this one included, that the autopilot needs.
func (m *Member) askBriefly(ctx context.Context, id state.MemberID) (health.Facts, error) {
	if uint64(id) == m.o.ID {
		return m.BriefFacts(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, briefTimeout)
	defer cancel()
	return health.AskBriefly(ctx, m.callTo(id))
}
