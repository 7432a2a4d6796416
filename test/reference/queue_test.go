//go:build process

package reference

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// workScript prints each job. The job "long" then runs until the file $0 exists.
const workScript = `read -r job; echo "job $job"; while [ "$job" = long ] && [ ! -e "$0" ]; do sleep 1; done`

// jobQueue feeds "kvorum work" with "kvorum enqueue". No job may be lost, and one job keeps its claim throughout.
type jobQueue struct {
	*client
	worker  *launch.Child
	added   int                  // number of distinct jobs
	pending map[string]time.Time // when each job that has not run yet is due
}

func startQueue(c *client) feature {
	f := &jobQueue{client: c, pending: map[string]time.Time{}}
	f.worker = c.start(fmt.Sprintf("work %s --concurrency 3 %s -- sh -c", c.team.queue(), c.ttlFlag("")), workScript, c.file("end"))
	f.enqueue("long", 0)
	c.awaitLine(f.worker, "job long")
	return f
}

// enqueue adds a job. Its ID makes retries safe.
func (f *jobQueue) enqueue(job string, delay time.Duration) {
	f.run("enqueue %s %s --id %[2]s --delay %v", f.team.queue(), job, delay)
	f.added++
	f.pending[job] = time.Now().Add(delay)
}

func (f *jobQueue) check(round int) {
	f.enqueue(fmt.Sprint("delayed-", round), time.Duration(1+round%3)*time.Second)
	f.enqueue(fmt.Sprint("prompt-", round), 0)

	// Any job shows that the worker makes progress. A particular one is late by a TTL if the response to its claim
	// was lost.
	waiting := len(f.pending)
	f.retry("work", func(context.Context) error {
		f.collect()
		if len(f.pending) == waiting {
			return errors.New("the worker runs no job")
		}
		return nil
	})
}

// collect removes the jobs that have run from the pending ones.
func (f *jobQueue) collect() {
	f.mustRun(f.worker)
	output := f.worker.Log.String()
	if runs := len(linesAfter(output, "job long")); runs != 1 {
		f.t.Fatalf("the long job has lost its claim: it was started %d times", runs)
	}
	for _, job := range linesAfter(output, "job ") {
		delete(f.pending, job)
	}
	for job, due := range f.pending {
		if late := time.Since(due); late > f.team.timing.lease+testTimeout {
			f.t.Fatalf("the job %s has been due for %v", job, late)
		}
	}
}

// finish requires that each job was added once, has run, and was acknowledged.
func (f *jobQueue) finish() {
	f.write("end", "")
	f.retry("drain the queue", func(ctx context.Context) error {
		var counts struct{ Waiting, Claimed, Delayed, Dead, Total int }
		if err := f.request(ctx, "GET queues/"+f.team.queue(), &counts); err != nil {
			return err
		}
		f.collect()
		if len(f.pending)+counts.Waiting+counts.Claimed+counts.Delayed+counts.Dead > 0 || counts.Total != f.added {
			return fmt.Errorf("of %d jobs, %v have not run, and the queue has %+v", f.added, f.pending, counts)
		}
		return nil
	})
}
