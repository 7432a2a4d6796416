package syncdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/release"
)

const (
	healthTimeout = 3 * time.Second // limits one run of the health check, unless --exec-timeout is set

	// A failed health check is repeated for healthGrace, because many services finish a reload in the background.
	healthGrace, healthPause = time.Second, 250 * time.Millisecond
)

// joinReleases lets each job take part in the releases of its folder, until ctx ends.
func (s *syncer) joinReleases(ctx context.Context, running *sync.WaitGroup) {
	for _, j := range s.jobs {
		if len(j.prefixes) == 0 {
			continue
		}
		f := release.Folder{Store: s.session.Store, Prefix: j.folder(), Timeout: s.session.Timeout}
		j.participant = f.Participant(s.machine)
		denied := func(error) {
			if s.health != "" || len(s.tags) > 0 { // otherwise nothing suggests that the folder has rollouts
				s.logf("%s cannot take part in rollouts. To allow it, run: %s",
					j.target(), s.session.GrantCommand(rights.Read(rights.Releases(f.Prefix))))
			}
		}
		running.Go(func() { j.participant.Watch(ctx, func() { s.source.touch(j, 0) }, denied) })
	}
}

func (j *job) folder() string { return machines.Report{Prefixes: j.prefixes}.Folder() }

// selectRelease lays the changes of a candidate, or of a partly written release, over a snapshot. It returns false if
// the job must take another snapshot later.
func (j *job) selectRelease(ctx context.Context, keys *snapshot) bool {
	if j.participant == nil {
		return true
	}
	keys.selection, keys.err = j.participant.Select(ctx, keys.changed, keys.asOf)
	if errors.Is(keys.err, release.ErrStale) || failover.Transient(keys.err) || coord.NeedsLogin(keys.err) {
		return false
	}
	prefix := j.folder()
	for name, value := range keys.selection.Changes {
		key := prefix + name
		isFollowed := slices.ContainsFunc(j.prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
		switch {
		case !isFollowed || !j.selects(key):
		case value == nil:
			delete(keys.Keys, key[len(j.root):])
		default:
			keys.Keys[key[len(j.root):]] = folder.Entry{Value: value}
		}
	}
	return true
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

// checkHealth runs the health check, if there is one.
func (s *syncer) checkHealth(ctx context.Context) error {
	if s.health == "" {
		return nil
	}
	limit := cmp.Or(s.timeout, healthTimeout)
	for began := time.Now(); ; {
		limited, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %v", limit))
		err := s.shell.run(limited, s.health, s.health)
		cancel()
		if err == nil {
			return nil
		}
		if time.Since(began) >= healthGrace || !pause.For(ctx, healthPause) {
			return commandError{"the health check failed: " + err.Error()}
		}
	}
}
