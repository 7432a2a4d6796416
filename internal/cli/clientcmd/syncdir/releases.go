package syncdir

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/folders"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/services"
)

const (
	healthTimeout = 3 * time.Second // limits one run of the health check, unless --exec-timeout is set

	// A failed health check is repeated for healthGrace or --health-wait, because many services finish a reload in the background.
	healthGrace = time.Second
)

// addRollouts gives the target of a job its health check, and the hint about a missing grant.
func (s *syncer) addRollouts(t *subscriber.Target, j *job) {
	if s.health != "" {
		t.HealthTimeout, t.HealthGrace = cmp.Or(s.timeout, healthTimeout), s.healthWait
		t.Health = func(ctx context.Context) error {
			if err := s.shell.run(ctx, s.health, folders.HealthCheck); err != nil {
				return commandError{err.Error()}
			}
			return nil
		}
	}
	if s.health != "" || len(s.tags) > 0 { // otherwise nothing suggests that the folder has rollouts
		t.Denied = func(error) {
			s.logf("%s cannot take part in rollouts. To allow it, run: %s",
				j.target(), s.session.GrantCommand(rights.Read(rights.Releases(t.Folder()))))
		}
	}
}

// logCandidate logs when a job receives or loses a candidate.
func (j *job) logCandidate(logf logFunc, next release.Selection) {
	var candidate int64
	if next.IsCandidate() {
		candidate = next.Release
	}
	if j.candidate != 0 && j.candidate != next.Release {
		logf("%s: release %d is rolled back.", j.target(), j.candidate)
	}
	if candidate != 0 && candidate != j.candidate {
		logf("%s: trying release %d.", j.target(), candidate)
	}
	j.candidate = candidate
}

// logReport logs the result of sending a report if the operator should act, unless it is the same as the last one.
func (s *syncer) logReport(report machines.Report, err error, onlyShared bool) {
	var problem string
	switch text := status.Convert(err).Message(); {
	case services.InUse(err):
		problem = "Cannot report " + report.Target + ": another process reports it with the same machine name. " +
			"This one takes no part in rollouts; give it its own name with --machine."
	case cli.IsDenial(err):
		problem = "Cannot report: " + text + ". To allow it, run: " + s.session.ReportGrantCommand(report)
	case err != nil:
		problem = "Cannot report: " + text
	case onlyShared:
		problem = "Reports omit the text of errors, because other teams may be able to read the service " +
			machines.Service + ". To include it, run: " + s.session.ReportGrantCommand(report)
	}
	if problem != "" && problem != s.reportProblems[report.Target] {
		s.logf("%s", problem)
	}
	s.reportProblems[report.Target] = problem
}
