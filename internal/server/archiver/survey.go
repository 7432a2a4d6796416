package archiver

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A backup is settled after three intervals. That exceeds surveyAgeMax, for which another member may report an earlier
// listing, plus the minute for which NFS may cache a directory. No clocks of different members are compared.
const (
	surveyInterval = time.Minute
	surveyAgeMax   = 90 * time.Second
	surveysKept    = 4
)

// A survey records which backups a member sees, whether it leads or not. The doctor compares the members' results to
// find a directory that is not shared.
type survey struct {
	mu     sync.Mutex
	began  time.Time              // the start of the last successful listing
	newest [surveysKept]time.Time // the newest backup in each of the last listings, the latest first
}

func (s *survey) run(ctx context.Context, a *archive.Archive) {
	var newest time.Time
	for pause.For(ctx, surveyInterval) {
		began := time.Now()
		all, err := a.ListSince(ctx, newest)
		if err == nil && len(all.Backups) == 0 && !newest.IsZero() { // that backup was deleted
			all, err = a.ListSince(ctx, time.Time{})
		}
		if err != nil {
			continue // the result becomes unknown; a leader reports the error with its next backup
		}
		newest = time.Time{}
		if n := len(all.Backups); n > 0 {
			newest = all.Backups[n-1].Time
		}
		s.mu.Lock()
		copy(s.newest[1:], s.newest[:])
		s.began, s.newest[0] = began, newest
		s.mu.Unlock()
	}
}

func (s *survey) result() health.SeenBackups {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.began) > surveyAgeMax {
		return health.SeenBackups{}
	}
	return health.SeenBackups{Known: true, Newest: s.newest[0], Settled: slices.MinFunc(s.newest[:], time.Time.Compare)}
}
