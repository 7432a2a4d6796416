package syncdir

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

const (
	retryInterval  = subscriber.RetryInterval
	gatherTime     = 100 * time.Millisecond // how long a job waits for further changes, unless its keys must settle
	repairInterval = 2 * time.Second        // time between searches for deleted files
	serviceDelay   = 100 * time.Millisecond
)

type logFunc = func(format string, args ...any)

// A syncer runs the jobs of one sync command, one at a time.
type syncer struct {
	options
	cmd        *cobra.Command
	jobs       []*job
	subscriber subscriber.Subscriber // it has a target for each job
	vault      folder.Vault
	resources  map[string]string // with --confd: the files from which the jobs were made

	session  *cli.Session
	services *templateServices
	shell    *shell

	outage         failover.OutageCauses
	wasRejected    bool              // that failure concerned the user
	lacksWatcher   bool              // the last failure was the user's quota of watchers
	warnedOfQuota  time.Time         // when that was last logged
	reportProblems map[string]string // the last problem of each report, by target
}

func (s *syncer) logf(format string, args ...any) { cli.Logf(s.cmd, format, args...) }

// prepare creates the subscriber of the jobs.
func (s *syncer) prepare() (err error) {
	s.reportProblems, s.vault = map[string]string{}, s.newVault()
	s.subscriber = subscriber.Subscriber{
		Machine: s.machine, Tags: s.tags, IgnoresReleases: !s.report, Once: s.once,
		Settle: s.settle, Gather: gatherTime, AlwaysSettle: s.alwaysSettle,
		Failed: s.failed, Recovered: s.recovered, Reported: s.logReport,
	}
	for _, j := range s.jobs {
		t := &subscriber.Target{
			Prefixes: j.prefixes, Selects: j.selects, Kept: j.loadOutline(s.logf),
			IsDue: func() bool { return j.needsRepair(s.logf) },
			Apply: func(ctx context.Context, keys *subscriber.Snapshot) (subscriber.Effect, error) {
				j.err = j.update(ctx, s, keys)
				return subscriber.Effect{Installed: j.installed, Reverted: j.reverted, Broken: j.unfinished}, j.err
			},
			Done: func(keys *subscriber.Snapshot, err error) (time.Duration, error) { return s.done(j, keys, err) },
		}
		if s.report {
			if t.Name, err = filepath.Abs(j.target()); err != nil {
				return err
			}
		}
		s.addRollouts(t, j)
		s.subscriber.Targets = append(s.subscriber.Targets, t)
	}
	return s.subscriber.Prepare()
}

// follow updates the files, and again after each change.
func (s *syncer) follow(ctx context.Context, session *cli.Session) error {
	var followed []string
	for _, j := range s.jobs {
		followed = append(followed, j.prefixes...)
	}
	s.session, s.subscriber.MayRead = session, session.MayRead(followed...)
	s.shell = &shell{output: s.cmd.ErrOrStderr(), logf: s.logf, timeout: s.timeout, capture: s.report}
	defer s.shell.close()
	var wg sync.WaitGroup
	defer wg.Wait()
	following, cancel := context.WithCancel(ctx)
	defer cancel()

	if s.confd != "" {
		wg.Go(func() { s.watchResources(following) })
	}
	s.services = &templateServices{
		ctx: following, session: session, logf: s.logf, running: &wg,
		catalogs: map[string]*services.Catalog{}, warned: map[string]bool{},
		changed: func() {
			for i, j := range s.jobs {
				if j.usesServices.Load() {
					s.subscriber.Touch(s.subscriber.Targets[i], serviceDelay)
				}
			}
		},
	}
	if err := s.subscriber.Run(ctx, session.Store, session.Timeout); err != nil {
		return err
	}
	return s.result()
}

// quotaWarningInterval is the time between two warnings that the user is at its quota of watchers.
const quotaWarningInterval = 10 * time.Minute

// failed logs a failure of the cluster, and returns an error that would recur.
func (s *syncer) failed(err error) error {
	if s.once || kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	if s.lacksWatcher = kvstore.Is(err, fault.WatcherQuota); s.lacksWatcher {
		if time.Since(s.warnedOfQuota) > quotaWarningInterval {
			s.warnedOfQuota = time.Now()
			s.logf("%s. Until then, changes arrive up to %v late.", fault.WatcherQuota.Text, view.QuotaDelayMax)
		}
		return nil
	}
	s.wasRejected = kvstore.Denied(err)
	if s.outage.Add(err) {
		until := "a member responds"
		if kvstore.Denied(err) {
			until = "the cluster accepts the user. If its password has changed, restart sync with the new one"
		}
		s.logf("%s. The files stay unchanged until %s.", status.Convert(err).Message(), until)
	}
	return nil
}

func (s *syncer) recovered(revision int64) {
	if !s.outage.End() && s.lacksWatcher { // the members have responded all the time
		return
	}
	if s.wasRejected {
		s.logf("The cluster accepts the user again, at revision %d.", revision)
		return
	}
	s.logf("A member responds again, at revision %d.", revision)
}

// done implements subscriber.Target.Done.
func (s *syncer) done(j *job, keys *subscriber.Snapshot, err error) (again time.Duration, _ error) {
	endsIfEmpty := !j.attempted && len(s.jobs) == 1 // one resource of confd must not stop the others
	if j.err == nil {
		j.unfinished = err != nil // the health check has failed
	}
	wasWithheld := j.withheld
	j.err, j.attempted, j.withheld = err, true, errors.Is(err, release.ErrLostRelease)
	switch {
	case s.once:
	case err == nil:
		return s.refresh, nil
	case keys.IsCandidate():
		s.logf("%v.", err)
	case errors.Is(err, folder.ErrForeign), errors.Is(err, folder.ErrNoKeys) && endsIfEmpty:
		return 0, j.failure()
	case errors.Is(err, folder.ErrNoKeys):
		s.logf("There are no keys below %s. %s stays unchanged until there are some.", j.from(), j.target())
	case j.withheld:
		if !wasWithheld {
			s.logf("%s stays unchanged: %v. %s", j.target(), err, j.overrideHint())
		}
		if !s.report { // it does not watch the releases
			return retryInterval, nil
		}
	default:
		s.logf("%v. Retrying in %v.", err, retryInterval)
		return retryInterval, nil
	}
	return 0, nil
}

// result returns the failure of the last job that has failed, and logs those of the others.
func (s *syncer) result() error {
	var last error
	for _, j := range s.jobs {
		if err := j.failure(); err != nil {
			if last != nil {
				s.logf("%v", last)
			}
			last = err
		}
	}
	return last
}
