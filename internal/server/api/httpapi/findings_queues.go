package httpapi

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A queue stores no durations, but the history has them: the record of a finished job says when it was taken, and the revision of its
// deletion has a time. A running job is compared with the longest of the recently finished ones, not with their mean, so a queue in which
// some jobs are always long causes no finding. Failed attempts do not count, because they often end early.
const (
	longJobMin    = time.Minute // a shorter job is never reported
	longJobFactor = 10          // how many times longer than every finished job it must have run
	finishedMin   = 5           // fewer finished jobs do not show what is usual
)

// These bound the cost of one survey.
const (
	surveyedQueuesMax = 10_000
	surveyedJobsMax   = 100    // the claims of a queue, and each of its two runs of finished jobs
	surveyStepsMax    = 50_000 // the jobs of all queues
)

// A queueSurvey finds dead and long jobs.
type queueSurvey struct {
	*reader
	now   time.Time
	steps int

	dead []health.DeadJobs
	long []health.LongJob
}

// surveyQueues examines the first queues that the user may see.
func (r *reader) surveyQueues(access state.Access) (*queueSurvey, error) {
	level, err := r.keys.Level(queue.Prefix, r.spans)
	if err != nil {
		return nil, err
	}
	queues, err := level.Page(0, surveyedQueuesMax)
	if err != nil {
		return nil, err
	}
	s := &queueSurvey{reader: r, now: time.Now()}
	for _, q := range queues {
		name := strings.TrimSuffix(strings.TrimPrefix(q.Key, queue.Prefix), "/")
		if !q.Folder || queue.CheckName(name) != nil {
			continue
		}
		dead, err := r.keys.Below(queue.DeadPrefix(name), r.spans)
		if err != nil {
			return nil, err
		}
		if dead.Keys > 0 {
			s.dead = append(s.dead, health.DeadJobs{Queue: name, Count: dead.Keys})
		}
		if s.steps >= surveyStepsMax || access.Read([]byte(q.Key), []byte(queue.Prefix+name+"0")) != nil { // '0' follows '/'
			continue
		}
		if err := s.findLongJob(name, queueplan.Keys(q.Key)); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// findLongJob adds the job of a queue's oldest claim, if it runs far longer than usual.
func (s *queueSurvey) findLongJob(name string, k queueplan.Keys) error {
	oldest, highest := s.claimed(k)
	if oldest == 0 {
		return nil
	}
	job, err := decodeJob(s.keys.Get([]byte(k.Of(queueplan.Jobs, oldest))))
	long := health.LongJob{Queue: name, ID: oldest, Worker: job.Worker, Running: s.now.Sub(job.Taken)}
	if err != nil || job.Taken.IsZero() || long.Running < longJobMin {
		return err
	}
	last, err := valueOf(s.keys.Get([]byte(k.Last())))
	if err != nil {
		return err
	}
	for _, id := range recentJobs(highest, queueplan.Number(string(last))) {
		s.steps++
		took, err := s.durationOf(k, id)
		if err != nil || took > long.Running/longJobFactor {
			return err
		}
		if took > 0 {
			long.Finished, long.Longest = long.Finished+1, max(long.Longest, took)
		}
	}
	if long.Finished >= finishedMin {
		s.long = append(s.long, long)
	}
	return nil
}

// claimed returns the job with the oldest of the first claims of a queue, and the highest job of those claims, or zeros.
func (s *queueSurvey) claimed(k queueplan.Keys) (oldest, highest int64) {
	var created state.Revision
	claims, count := k.Count(queueplan.Claims), 0
	for key, claim := range s.keys.Ascend(claims.Key, claims.End) {
		id := k.IDOf(queueplan.Claims, key)
		highest = max(highest, id)
		if oldest == 0 || claim.Create < created {
			oldest, created = id, claim.Create
		}
		if count++; count == surveyedJobsMax {
			break
		}
	}
	s.steps += count
	return oldest, highest
}

// recentJobs returns the jobs that have probably finished last. With a backlog, they precede the highest claimed job. Without one, they
// are the last jobs of the queue.
func recentJobs(claimed, last int64) (ids []int64) {
	for id := claimed - 1; id > max(0, claimed-1-surveyedJobsMax); id-- {
		ids = append(ids, id)
	}
	for id := last; id > max(claimed, last-surveyedJobsMax); id-- {
		ids = append(ids, id)
	}
	return ids
}

// durationOf returns how long the successful attempt of a job took, or 0 if the history has none.
func (s *queueSurvey) durationOf(k queueplan.Keys, id int64) (time.Duration, error) {
	// Only an acknowledgment deletes the claim together with the body.
	ended, _ := s.deletionOf(k.Of(queueplan.Claims, id))
	if ended == 0 {
		return 0, nil
	}
	if deleted, _ := s.deletionOf(k.Of(queueplan.Body, id)); deleted != ended {
		return 0, nil
	}
	_, record := s.deletionOf(k.Of(queueplan.Jobs, id))
	job, err := decodeJob(record)
	if err != nil || job.Taken.IsZero() {
		return 0, err
	}
	at, _, err := s.view.TimeOf(ended)
	if err != nil || at == 0 {
		return 0, err
	}
	return max(time.Second, milliseconds(at).Sub(job.Taken)), nil // the times of revisions are only that precise
}

// deletionOf returns the revision that has deleted a key, and the pair before it. They are zero if the key exists, or is compacted.
func (s *queueSurvey) deletionOf(key string) (deleted state.Revision, before state.Pair) {
	for v := range s.keys.Versions([]byte(key)) {
		switch {
		case v.Deleted:
			deleted = v.Revision
		case deleted != 0:
			return deleted, v.Pair
		default:
			return 0, state.Pair{}
		}
	}
	return 0, state.Pair{}
}

// decodeJob returns the zero value for a missing or damaged record.
func decodeJob(record state.Pair) (job queue.Job, _ error) {
	value, err := valueOf(record)
	if err != nil || json.Unmarshal(value, &job) != nil {
		return queue.Job{}, err
	}
	return job, nil
}

// valueOf returns nil if a key does not exist.
func valueOf(p state.Pair) ([]byte, error) {
	if !p.Exists() {
		return nil, nil
	}
	return p.Value()
}
