package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/pause"
)

// settings is the content of the folder.
type settings struct {
	Version string // set by releases: a kind, followed by a number
	Edit    string // set by editFolder
}

// The kinds of release, by their effect on a service.
const (
	goodRelease     = "good"
	invalidRelease  = "invalid"  // the service rejects it
	sickRelease     = "sick"     // the health check fails
	hangingRelease  = "hanging"  // the health check does not return
	crashingRelease = "crashing" // the process dies after two seconds
	fatalRelease    = "fatal"    // the service stops, and no reload starts it again
)

func kindOf(version string) string { return strings.TrimRight(version, "0123456789") }

// A service is what a program or an agent configures.
type service struct {
	p       *process
	loaded  atomic.Pointer[settings]
	stopped atomic.Bool
}

func (s *service) load(next settings) error {
	p, w := s.p, s.p.w
	if s.loaded.Load() != nil { // Follow waits for the first value with a mutex, which would stop virtual time
		p.awaitStall(p.ctx)
	}
	if p.ctx.Err() != nil {
		return p.ctx.Err()
	}
	if next.Version == "" {
		w.broken(freshConfiguration, fmt.Errorf("%s got %+v, which the folder never held", p.name, next))
	}
	w.broken(containedReleases, w.releases.reached(next.Version, p.name))
	switch kindOf(next.Version) {
	case invalidRelease:
		return errors.New("the settings are not valid")
	case fatalRelease:
		s.stopped.Store(true)
	case crashingRelease:
		w.running.Go(func() {
			if pause.For(p.ctx, 2*time.Second) && s.loaded.Load().Version == next.Version {
				p.kill()
			}
		})
	}
	s.loaded.Store(&next)
	return nil
}

// check is the health check.
func (s *service) check(ctx context.Context) error {
	loaded := s.loaded.Load()
	switch {
	case !s.p.awaitStall(ctx):
	case loaded == nil || s.stopped.Load() || kindOf(loaded.Version) == sickRelease:
		return errors.New("the service does not work")
	case kindOf(loaded.Version) == hangingRelease:
		<-ctx.Done()
	}
	return ctx.Err()
}

// releases records which machines have got which versions.
type releases struct {
	mu       sync.Mutex
	machines map[string][]string // by bad version

	candidates sync.Map // the set of versions that machines may have instead of the folder's
}

// reached records that a machine got a version. Every rollout has a first stage of one machine.
func (r *releases) reached(version, machine string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if kindOf(version) == goodRelease || slices.Contains(r.machines[version], machine) {
		return nil
	}
	if r.machines == nil {
		r.machines = map[string][]string{}
	}
	if r.machines[version] = append(r.machines[version], machine); len(r.machines[version]) > 1 {
		return fmt.Errorf("the release %s has reached %v", version, r.machines[version])
	}
	return nil
}

// apply releases a version.
func (w *world) apply(version, flags string) error {
	w.releases.candidates.Store(version, true)
	defer w.releases.candidates.Delete(version)
	_, err := w.operate(shopUser, fmt.Sprintf(`{"version": %q}`, version), "apply - %s --message %s %s", folderPrefix, version, flags)
	return err
}

// rollOut releases a version in stages. The observation is long enough for every kind of release to show its effect.
func (w *world) rollOut(version string, observe time.Duration) {
	flags := fmt.Sprint("--stages 1,50%,100% --observe ", min(4*time.Second+observe, 30*time.Second))
	if w.apply(version, flags) == nil && kindOf(version) != goodRelease {
		w.broken(containedReleases, fmt.Errorf("the release %s was promoted", version))
	}
}

// services returns the processes of the programs and agents, which are nil while they do not run.
func (w *world) services() map[string]*process {
	all := map[string]*process{}
	for _, name := range slices.Concat(programNames, agentNames) {
		if m := w.machines[name]; m.current.Load() != nil {
			all[name] = m.live()
		}
	}
	return all
}

// checkConfiguration returns an error unless each service has the content of the folder, or a current candidate.
func (w *world) checkConfiguration() error {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	list, err := w.observer.Get(ctx, folderPrefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	stored := map[string]string{}
	for _, pair := range list.Kvs {
		stored[strings.TrimPrefix(string(pair.Key), folderPrefix)] = string(pair.Value)
	}
	want := settings{Version: stored["version"], Edit: stored["edit"]}
	for name, p := range w.services() {
		if p == nil || p.service.loaded.Load() == nil {
			return fmt.Errorf("%s has no configuration", name)
		}
		got := *p.service.loaded.Load()
		_, isCandidate := w.releases.candidates.Load(got.Version)
		if got != want && !(isCandidate && (got.Edit == want.Edit || kindOf(got.Version) != goodRelease)) {
			return fmt.Errorf("%s has %+v, but the folder has %+v", name, got, want)
		}
	}
	return nil
}
