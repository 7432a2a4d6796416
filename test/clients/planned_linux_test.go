//go:build process

package clients

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const (
	delayMax = 2 * time.Second // that planned work may add to a call
	cutover  = "a cutover"     // the only work that may add more
)

// testPlannedWork checks G13 under traffic and during a rollout. Afterwards, it uses the same cluster for outages.
func testPlannedWork(t *testing.T, languages []language) {
	lastRelease := 0
	t.Run("the last release builds", func(t *testing.T) { // a shallow clone skips only this, and the upgrade becomes a restart
		program.Build(t, program.Last().Commit)
		lastRelease = 3
	})
	s := startGreeters(t, languages, lastRelease)
	defer s.checkExclusion()
	load := s.startTraffic()
	defer load.stop()
	rollout := release(s.root, "/greeter/config/", map[string]string{"greeting": "Planned"}, "--stages 100%:manual --observe 1s")
	s.awaitGreeting("Planned")

	for _, work := range []struct {
		name string
		do   func()
	}{
		{"a rolling upgrade", load.upgradeMembers},
		{"renewed certificates", s.renewCertificates},
		{"a rolling restart", s.restartMembers},
		{"a transfer of leadership", func() { s.root.Run("move-leader " + s.Others(s.Leader())[0].Name) }},
		{"a replaced member", s.replaceLeader},
		{"a backup", func() { s.root.Run("snapshot save", filepath.Join(s.dir, "backup.db")) }},
		{"a compaction", func() { s.root.Run("compaction " + s.root.Revision()) }},
		{"the end of the rollout", func() {
			wait.For(t, "the approval", func() bool {
				code, _, _ := s.root.Try("release approve /greeter/config/")
				return code == 0 || !rollout.Running()
			})
			rollout.Ends(0, "")
		}},
		{cutover, s.cutOver},
	} {
		s.phase(work.name)
		work.do()
		load.awaitProgress()
		load.checkDelay(work.name)
	}
	load.stop()
	load.requireEachJobOnce()
	s.awaitHealthy("Planned")

	s.phase("a frozen proxy")
	s.resolveAtFrozenProxy()
	s.phase("a start without a cluster")
	s.resolveWithoutCluster("Planned")
}

// traffic sends requests to the examples, and adds longer jobs that are dead if they lose an attempt.
type traffic struct {
	*greeters
	stop       func()
	rounds     atomic.Int64
	isUpgraded atomic.Bool // G13 keeps the attempts of jobs only with the current data format

	names []string // of the jobs; read it after stop

	mu struct {
		sync.Mutex
		took []time.Duration // by the calls since checkDelay
	}
}

func (s *greeters) startTraffic() *traffic {
	l := &traffic{greeters: s}
	app := s.User()
	producer := app.Client()
	l.stop = sync.OnceFunc(cluster.Repeatedly(time.Second, func() {
		var round sync.WaitGroup
		for _, g := range s.all {
			name := fmt.Sprint(len(l.names))
			l.names = append(l.names, name)
			round.Go(func() {
				defer l.record(time.Now())
				s.request(g, name)
			})
		}
		round.Wait()
		long := fmt.Sprintf("%012d", len(l.names))
		l.names = append(l.names, long)
		var options client.EnqueueOptions
		if l.isUpgraded.Load() {
			options.Attempts = 1
		}
		began := time.Now()
		if _, err := producer.Enqueue(s.t.Context(), "greeter", []byte(long), &options); err != nil {
			s.t.Errorf("G13: %v", err)
		}
		l.record(began)
		if r := app.Send("GET services/greeter?all", ""); r.Status == 200 && strings.Count(r.Body, `"status":"passing"`) != len(s.all) {
			s.t.Errorf("G13: a registration is lost: %s", r.Body)
		}
		l.rounds.Add(1)
	}))
	return l
}

func (l *traffic) record(began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.took = append(l.mu.took, time.Since(began))
}

// checkDelay compares the slowest call during some work with the median. Only a campaign has an idle machine, and so can fail.
func (l *traffic) checkDelay(work string) {
	l.mu.Lock()
	took := slices.Sorted(slices.Values(l.mu.took))
	l.mu.took = nil
	l.mu.Unlock()
	usual, slowest := took[len(took)/2], took[len(took)-1]
	l.t.Logf("the median call took %v, and the slowest %v", usual.Round(time.Millisecond), slowest.Round(time.Millisecond))
	if testenv.InCampaign() && work != cutover && slowest > usual+delayMax {
		l.t.Errorf("G13: %s has delayed a call by %v", work, slowest-usual)
	}
}

func (l *traffic) awaitProgress() {
	l.t.Helper()
	rounds, jobs := l.rounds.Load(), len(l.journal.tokens())
	wait.For(l.t, "requests and jobs to continue", func() bool { return l.rounds.Load() >= rounds+2 && len(l.journal.tokens()) > jobs })
}

func (l *traffic) requireEachJobOnce() {
	l.t.Helper()
	l.root.Await("GET queues/greeter", `"waiting":0,"claimed":0,"delayed":0`)
	l.root.Match("GET queues/greeter", "", 200, fmt.Sprintf(`"dead":0,"total":%d,`, len(l.names)))
	l.root.Start("get /greeter/visitor -w json").Ends(0, fmt.Sprintf(`"version":%d,`, len(l.all)*int(l.rounds.Load())))
	steps := l.journal.tokens()
	for _, name := range l.names {
		if len(steps[name]) != len(name) || len(l.journal.holders(name)) != 1 {
			l.t.Errorf("G13: the job %s has run with the tokens %v", name, steps[name])
		}
	}
}

// renewCertificates waits until each server presents its new certificate.
func (s *greeters) renewCertificates() {
	servers := []*cluster.Server{&s.Proxy.Server}
	for _, m := range s.Members {
		servers = append(servers, &m.Server)
	}
	for _, server := range servers {
		serial := func() string {
			conn, err := tls.Dial("tcp", server.Addr, s.TLS())
			cluster.Must(s.t, err)
			defer conn.Close()
			return conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
		}
		former := serial()
		server.RenewCertificate()
		wait.For(s.t, "the new certificate of "+server.Name, func() bool { return serial() != former })
	}
}

// upgradeMembers returns when the cluster has the current data format.
func (l *traffic) upgradeMembers() {
	for _, m := range l.Members {
		m.Upgrade()
		l.awaitVoters()
	}
	wait.For(l.t, "the current data format", l.hasCurrentFormat)
	l.isUpgraded.Store(true)
}

func (s *greeters) hasCurrentFormat() bool {
	raised := fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format)
	return slices.ContainsFunc(s.Members, func(m *cluster.Member) bool { return strings.Contains(m.Log(), raised) })
}

func (s *greeters) restartMembers() {
	for _, m := range s.Members {
		m.Stop()
		m.Start()
		s.awaitVoters()
	}
}

// replaceLeader removes a member, and adds an empty one at its address.
func (s *greeters) replaceLeader() {
	m := s.Leader()
	m.Stop()
	s.root.Run("member remove " + m.Name)
	m.Erase()
	m.Flags = slices.DeleteFunc(m.Flags, func(flag string) bool { return strings.HasPrefix(flag, "--initial-cluster=") })
	m.Flags = append(m.Flags, "--join="+s.Others(m)[0].PeerURL)
	m.Start()
	s.awaitVoters()
}

// awaitVoters waits until the cluster can spare a member.
func (s *greeters) awaitVoters() {
	s.t.Helper()
	s.root.AwaitMatch("GET cluster", `"working":3\b`)
}

// cutOver promotes a standby, which then gets the address of the first member.
func (s *greeters) cutOver() {
	source := slices.Clone(s.Members)
	standby := s.AddStandby("standby", "--follow-user=root", "--follow-password="+cluster.Password, "--follow-cacert="+s.CAFile)
	standby.Start()
	wait.For(s.t, "the first copy", func() bool { return standby.User().Send("GET /readyz", "").Status == 200 })
	s.root = standby.User().As("root")
	s.root.Run("follow promote")
	for _, m := range source {
		m.Kill()
	}
	forward(s.t, source[0].Addr, standby.Addr)
}
