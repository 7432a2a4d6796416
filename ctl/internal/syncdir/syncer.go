package syncdir

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

const (
	retryInterval  = 10 * time.Second // delay after a failed update
	repairInterval = 2 * time.Second  // time between searches for deleted files
	serviceDelay   = 100 * time.Millisecond
)

type logFunc = func(format string, args ...any)

// A syncer runs the jobs of one sync command, one at a time.
type syncer struct {
	options
	cmd       *cobra.Command
	jobs      []*job
	reporter  *reporter         // nil without --report
	resources map[string]string // with --confd: the files from which the jobs were made

	session  *cli.Session
	source   *source
	services *templateServices
	shell    *shell
}

func (s *syncer) logf(format string, args ...any) { cli.Logf(s.cmd, format, args...) }

// follow updates the files, and again after each change.
func (s *syncer) follow(ctx context.Context, session *cli.Session) error {
	s.session = session
	s.shell = &shell{output: s.cmd.ErrOrStderr(), logf: s.logf, timeout: s.timeout, capture: s.report}
	defer s.shell.close()
	var wg sync.WaitGroup
	defer wg.Wait()
	// A view that fails ends the loop, but not a command that is running.
	following, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s.source = newSource(s.jobs, &s.options, s.logf)
	for _, v := range s.source.views {
		wg.Go(func() { cancel(s.source.follow(following, session, v)) })
	}
	if s.report {
		s.joinReleases(following, &wg)
	}
	if s.confd != "" {
		wg.Go(func() { s.watchResources(following) })
	}
	s.services = &templateServices{
		ctx: following, session: session, logf: s.logf, running: &wg,
		catalogs: map[string]*services.Catalog{}, warned: map[string]bool{},
		changed: func() {
			for _, j := range s.jobs {
				if j.usesServices.Load() {
					s.source.touch(j, serviceDelay)
				}
			}
		},
	}
	for {
		next, err := s.round(ctx)
		if err != nil {
			return err
		}
		if s.once && s.jobs[len(s.jobs)-1].attempted {
			return s.result()
		}
		select {
		case <-following.Done():
			return context.Cause(following)
		case <-s.source.wake:
		case <-time.After(time.Until(next)):
		}
	}
}

// round updates the jobs that are due, and returns when to look again.
func (s *syncer) round(ctx context.Context) (next time.Time, err error) {
	next = time.Now().Add(repairInterval)
	for i, j := range s.jobs {
		if s.once && j.attempted {
			continue
		}
		if j.needsUpdate(s.logf) {
			s.source.touch(j, 0)
		}
		keys, due := s.source.take(j)
		if keys != nil && !j.selectRelease(ctx, keys) {
			keys, due = nil, s.source.putBack(j, keys)
		}
		if keys != nil {
			if err := s.update(ctx, j, keys); err != nil {
				return next, err
			}
			s.reporter.set(i, j, keys)
		}
		for _, t := range []time.Time{due, j.again} {
			if !t.IsZero() && t.Before(next) {
				next = t
			}
		}
		if !j.attempted { // the first updates are in order, because a check may need an earlier file
			break
		}
	}
	return next, nil
}

// update updates a job, and schedules its next attempt. It returns only errors that end the command.
func (s *syncer) update(ctx context.Context, j *job, keys *snapshot) error {
	endsIfEmpty := !j.attempted && len(s.jobs) == 1 // one resource of confd must not stop the others
	j.err, j.attempted, j.again = j.update(ctx, s, keys), true, time.Time{}
	if j.err == nil {
		j.err = s.checkHealth(ctx)
		j.unfinished = j.err != nil
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case s.once:
	case keys.selection.IsCandidate() && j.err != nil:
		s.logf("%v.", j.err)
		j.again = time.Now() // the participant then selects the previous configuration
	case keys.selection.IsCandidate() && s.health != "":
		j.again = time.Now().Add(release.HealthInterval)
	case errors.Is(j.err, folder.ErrForeign), errors.Is(j.err, folder.ErrNoKeys) && endsIfEmpty:
		return j.failure()
	case errors.Is(j.err, folder.ErrNoKeys):
		s.logf("There are no keys below %s. %s stays unchanged until there are some.", j.from(), j.target())
	case j.err != nil:
		s.logf("%v. Retrying in %v.", j.err, retryInterval)
		j.again = time.Now().Add(retryInterval)
	case s.refresh > 0:
		j.again = time.Now().Add(s.refresh)
	}
	return nil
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
