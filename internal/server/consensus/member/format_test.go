package member

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// reopenWithHold returns a member with data of a format, beside another one that never responds. A hold takes effect
// from the second start on.
func reopenWithHold(t *testing.T, format uint32, missing state.Member) *Member {
	fs := vfs.NewMem()
	o := testOptions(fs, true, keepAll)
	o.Genesis = Genesis(o.Cluster, append(o.Genesis.Members, missing))
	o.Genesis.Format = format
	m, err := Open(o)
	check(t, err)
	check(t, m.Close())
	o.Fresh, o.HoldFormat = false, true
	m, err = Open(o)
	check(t, err)
	return m
}

func TestOldFormat_IsRaisedBeforeClientsAndTasks(t *testing.T) {
	for _, format := range []uint32{1, state.ServingFormat - 1} {
		synctest.Test(t, func(t *testing.T) {
			m := reopenWithHold(t, format, state.Member{ID: 99, PeerURLs: []string{"http://localhost:1"}, Learner: true})
			if got := m.View().Format; got != format {
				t.Fatalf("opened format %d, want %d", got, format)
			}

			seenByTask := make(chan uint32, 1)
			m.AddLeaderTask(func(context.Context, state.Term) error { seenByTask <- m.View().Format; return nil })
			r := start(m)
			for s := m.Status(); s.Recovery != nil; s = m.Status() { // as a request waits
				<-s.Recovery
			}
			if served, led := m.View().Format, <-seenByTask; served != state.ServingFormat || led != state.ServingFormat {
				t.Errorf("from format %d: serves in %d and leads in %d, want %d", format, served, led, state.ServingFormat)
			}
			check(t, r.shutdown())
		})
	}
}

func TestOldFormat_ServesOnlyDiagnosticsWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := reopenWithHold(t, state.ServingFormat-1, state.Member{ID: 99, PeerURLs: []string{"http://localhost:1"}})
		r := start(m)
		time.Sleep(time.Minute)
		if s := m.Status(); s.Recovery == nil || !s.Isolated || m.Recovered() {
			t.Errorf("serves clients, or no diagnostics: %+v", s)
		}

		// A leader of the previous release asks even for this format, so a hold must not show in the response.
		if newest, err := m.upgrades.supportedFormat(t.Context(), m.self()); newest != state.ServingFormat || err != nil {
			t.Errorf("supports format %d: %v", newest, err)
		}
		check(t, r.shutdown())
	})
}
