package queue

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
)

const (
	// StreakMin is the number of different jobs that must fail in a row before the first pause.
	StreakMin = 3

	pauseMax = 10 * time.Second

	// successMemory is how long another worker counts as healthy after a success. It may be busy with a long job.
	successMemory = 30 * time.Second
)

// A Streak is the failures of a worker since its last success.
//
// A broken worker fails at once, so it is always idle, takes every retry, and uses up the attempts of good jobs. It
// therefore pauses, and the other workers take the retries. But a healthy worker with a run of bad jobs looks the same,
// and if it is the only one, its pauses merely delay the good jobs behind them. So a worker pauses only while another one
// succeeds, which it infers from the queue's number of finished jobs: during a streak, only others can raise that.
type Streak struct {
	Jobs []int64 `json:"jobs"` // the first different ones, up to StreakMin

	Finished *int64    `json:"finished"` // the queue's number of finished jobs; nil until it has been read
	Raised   time.Time `json:"raised"`   // when that number was last seen to grow

	Pause time.Duration `json:"pause"` // before the worker's next take
}

// Extend records the failure of a job, and sets Pause. q is the queue afterwards, or nil if it could not be read.
func (s *Streak) Extend(job int64, q *Info) {
	if len(s.Jobs) < StreakMin && !slices.Contains(s.Jobs, job) {
		s.Jobs = append(s.Jobs, job)
	}
	if q != nil {
		finished := q.Total - q.Waiting - q.Claimed - q.Delayed - q.Dead
		if s.Finished != nil && finished > *s.Finished {
			s.Raised = time.Now()
		}
		s.Finished = &finished
	}
	if len(s.Jobs) < StreakMin || time.Since(s.Raised) > successMemory {
		s.Pause = 0
	} else {
		s.Pause = min(max(time.Second, 2*s.Pause), pauseMax)
	}
}

// The headers with which a worker over HTTP carries its streak from one release to the next, so that no server has to remember it.
const headerStreak, headerPause = "Kvorum-Streak", "Kvorum-Pause-Ms"

// streakBytesMax exceeds the size of any encoded Streak.
const streakBytesMax = 512

// extendStreak adds a failed job to the streak of a request, if it has one, and sets the headers of the response.
func extendStreak(r *route.Request, name string, job int64) {
	text := r.Header.Get(headerStreak)
	if text == "" {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second) // the worker waits for the result of its release
	defer cancel()
	s := parseStreak(text)
	if q, err := Get(ctx, r.Store, name); err == nil {
		s.Extend(job, &q)
	} else {
		s.Extend(job, nil)
	}
	encoded, _ := json.Marshal(s) // its time is the present one, or was decoded
	r.Writer.Header().Set(headerStreak, base64.RawURLEncoding.EncodeToString(encoded))
	if s.Pause > 0 {
		r.Writer.Header().Set(headerPause, strconv.FormatInt(s.Pause.Milliseconds(), 10))
	}
}

// parseStreak returns a new streak for any text that extendStreak has not written, such as "new".
func parseStreak(text string) (s Streak) {
	if len(text) > streakBytesMax {
		return Streak{}
	}
	encoded, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(encoded, &s) != nil {
		return Streak{}
	}
	return s
}
