package syncdir

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// A reporter keeps one report for each job in the store. A failure to report never delays the files.
type reporter struct {
	logf logFunc
	wake chan struct{} // capacity 1

	senders map[string]*machines.Sender // by target; owned by run

	mu      sync.Mutex
	reports []machines.Report // by job
}

func newReporter(machine string, tags []string, jobs []*job, logf logFunc) (*reporter, error) {
	r := &reporter{logf: logf, wake: make(chan struct{}, 1), senders: map[string]*machines.Sender{}}
	for _, j := range jobs {
		target, err := filepath.Abs(j.target())
		if err != nil {
			return nil, err
		}
		report := machines.Report{Machine: machine, Target: target, Prefixes: j.prefixes, Tags: tags}
		if err := report.Check(); err != nil {
			return nil, err
		}
		r.reports = append(r.reports, report)
		r.senders[target] = new(machines.Sender)
	}
	return r, nil
}

// set records the result of an update. It does nothing for a nil reporter.
func (r *reporter) set(index int, j *job, keys *snapshot) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	report := &r.reports[index]
	report.Record(keys.Revision, keys.count, j.err, j.unfinished)
	if j.participant != nil {
		j.participant.Record(report, keys.selection, j.err, j.unfinished)
	}
	wake.Up(r.wake)
}

// current returns the reports of the jobs that follow any keys.
func (r *reporter) current() []machines.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.reports), func(r machines.Report) bool { return len(r.Prefixes) == 0 })
}

// start sends the reports until stop is called, which withdraws them.
func (r *reporter) start(ctx context.Context, session *cli.Session) (stop func()) {
	running, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { r.run(running, session) })
	return func() {
		cancel()
		wg.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(session.Timeout, machines.Interval))
		defer cancel()
		for _, sender := range r.senders {
			_ = sender.Withdraw(ctx, session.Store) // otherwise it expires
		}
	}
}

func (r *reporter) run(ctx context.Context, session *cli.Session) {
	logged := map[string]string{} // the last problem of each target
	for {
		pause := machines.Interval
		for _, report := range r.current() {
			problem, isOutage := r.send(ctx, session, report)
			if isOutage { // the views log it
				pause = time.Second / 2
				break
			}
			if problem != "" && problem != logged[report.Target] {
				r.logf("%s", problem)
			}
			logged[report.Target] = problem
		}
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case <-time.After(pause):
		}
	}
}

// send sends one report, and returns a message if the operator should act.
func (r *reporter) send(ctx context.Context, session *cli.Session, report machines.Report) (problem string, isOutage bool) {
	// A member that hangs must leave time to try another one before the report expires.
	limited, cancel := context.WithTimeout(ctx, min(session.Timeout, machines.Interval))
	defer cancel()
	sender := r.senders[report.Target]
	err := sender.Send(limited, session.Store, report)
	switch text := status.Convert(err).Message(); {
	case services.InUse(err):
		problem = "Cannot report " + report.Target + ": another process reports it with the same machine name."
	case failover.Transient(err) || ctx.Err() != nil:
		return "", true
	case cli.IsDenial(err):
		problem = "Cannot report: " + text + ". To allow it, run: " + session.ReportGrantCommand(report)
	case err != nil:
		problem = "Cannot report: " + text
	case sender.OnlyShared():
		problem = "Reports omit the text of errors, because other teams may be able to read the service " +
			machines.Service + ". To include it, run: " + session.ReportGrantCommand(report)
	}
	return problem, false
}
