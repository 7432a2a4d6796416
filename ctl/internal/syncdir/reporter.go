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
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/client/failover"
	"github.com/kvorum/kvorum/internal/client/machines"
	"github.com/kvorum/kvorum/internal/client/services"
)

// reportNeed is the permission for --report.
var reportNeed = rights.Write(rights.Service(machines.Service))

// A reporter keeps one report for each job in the store. A failure to report never delays the files.
type reporter struct {
	logf logFunc
	wake chan struct{} // capacity 1

	mu      sync.Mutex
	reports []machines.Report // by job
}

func newReporter(machine string, jobs []*job, logf logFunc) (*reporter, error) {
	r := &reporter{logf: logf, wake: make(chan struct{}, 1)}
	for _, j := range jobs {
		target, err := filepath.Abs(j.target())
		if err != nil {
			return nil, err
		}
		report := machines.Report{Machine: machine, Target: target, Prefixes: j.prefixes, Claim: services.NewClaim()}
		if err := report.Check(); err != nil {
			return nil, err
		}
		r.reports = append(r.reports, report)
	}
	return r, nil
}

// set records the result of an update. It does nothing for a nil reporter.
func (r *reporter) set(job int, keys *snapshot, err error) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	report := &r.reports[job]
	switch {
	case err == nil:
		report.Revision, report.Error = keys.Revision, ""
	case report.Error == "" || report.Seen != keys.Revision: // the output of a retry may differ only in its time
		report.Error = err.Error()
	}
	report.Seen, report.Keys = keys.Revision, keys.count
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
		for _, report := range r.current() {
			_ = report.Withdraw(ctx, session.Store) // otherwise it expires
		}
	}
}

func (r *reporter) run(ctx context.Context, session *cli.Session) {
	for logged := ""; ; {
		var err error
		var conflict string
		for _, report := range r.current() {
			// A member that hangs must leave time to try another one before the report expires.
			limited, cancel := context.WithTimeout(ctx, min(session.Timeout, machines.Interval))
			err = report.Send(limited, session.Store)
			cancel()
			if services.InUse(err) {
				conflict, err = report.Target, nil
			} else if err != nil {
				break
			}
		}
		pause := machines.Interval
		switch text := status.Convert(err).Message(); {
		case failover.Transient(err) || ctx.Err() != nil: // the views log outages
			pause = time.Second / 2
		case text+conflict == logged:
		case err != nil:
			logged = text + conflict
			if cli.IsDenial(err) {
				text += ". To allow it, run: " + session.GrantCommand(reportNeed)
			}
			r.logf("Cannot report: %s", text)
		default:
			logged = conflict
			if conflict != "" {
				r.logf("Cannot report %s: another process reports it with the same machine name.", conflict)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case <-time.After(pause):
		}
	}
}
