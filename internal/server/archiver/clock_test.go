package archiver_test

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// leader is a member that always leads.
type leader struct{ *state.Machine }

func (leader) Status() memberinfo.Status { return memberinfo.Status{Member: 1, Leader: 1} }

func (l leader) Propose(_ context.Context, command []byte) (state.Outcome, error) {
	_, err := l.Apply([]state.Entry{{Index: l.View().Index + 1, Term: 1, Commands: [][]byte{command}}})
	return state.Outcome{}, err
}

func newLeader(t *testing.T, revision state.Revision) leader {
	t.Helper()
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	must(t, err)
	t.Cleanup(func() { m.Close() })
	l, err := m.Load()
	must(t, err)
	must(t, l.Skip(revision))
	must(t, l.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1, Members: []state.Member{{ID: 1, PeerURLs: []string{"http://a"}}}}))
	return leader{m}
}

// Once the time of a backup has come that was in the future, it would be taken for the newest one.
func TestArchiver_ReplacesABackupOfAClockThatWasAhead(t *testing.T) {
	testenv.Parallel(t)
	a := open(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	member := newLeader(t, 100)
	running.Go(func() {
		archiver.New(archiver.Options{
			Archive: a, Interval: time.Hour, Check: 10 * time.Millisecond, Log: slog.New(slog.DiscardHandler),
		}).Run(ctx, member)
	})
	awaitBackup(t, a, 100)
	_, err := a.Save(t.Context(), archive.Backup{Time: time.Now().Add(time.Second), Revision: 7}, func(io.Writer) error { return nil })
	must(t, err)
	wait.For(t, "another backup", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		newest, _ := all.Newest(time.Time{})
		return len(all.Backups) >= 3 && newest.Revision == 100
	})
}
