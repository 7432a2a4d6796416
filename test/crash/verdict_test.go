//go:build process

package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

// verdictDelay is how long the verdict may lag behind a fault.
const verdictDelay = 10 * time.Second

// claim is the output of the doctor.
type claim struct {
	Status   struct{ ID, Level, Title string }
	Findings []struct{ ID, Level, Title string }
}

func (c claim) writable() bool {
	return c.Status.Level != "bad" && c.Status.ID != "no-leader" || c.Status.ID == "corrupt"
}

// cautious reports whether the doctor discounts a member that cannot serve its clients, although it can still vote.
func (c claim) cautious() bool { return c.names([]string{"member-corrupt", "member-blocked"}) }

func (c claim) survives() bool { return strings.Contains(c.Status.Title, "cluster survives") }

// names reports whether the verdict or a finding has one of these IDs.
func (c claim) names(ids []string) bool {
	for _, f := range c.Findings {
		if slices.Contains(ids, f.ID) && c.Status.ID != "healthy" {
			return true
		}
	}
	return slices.Contains(ids, c.Status.ID)
}

func askDoctor(t *testing.T, m *clusterMember) (c claim) {
	t.Helper()
	out, _ := exec.Command(kvorum, "doctor", "-w=json", "--endpoints="+m.addr).Output() // findings make it fail
	if err := json.Unmarshal(out, &c); err != nil {
		t.Logf("the doctor at %s printed %q", m.name, out)
	}
	return c
}

// statusCode returns the exit code of "status --exit-code".
func statusCode(m *clusterMember) int {
	command := exec.Command(kvorum, "status", "--exit-code", "--endpoints="+m.addr)
	_ = command.Run() // the code tells
	return command.ProcessState.ExitCode()
}

var largeValue = strings.Repeat("v", 4096) // more than a packet

// keepWriting writes through a member until the test ends.
func keepWriting(t *testing.T, m *clusterMember, writers int, pause time.Duration) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i := range writers {
		running.Go(func() {
			for ctx.Err() == nil {
				_, _ = m.client.Put(ctx, fmt.Sprint("load", i), largeValue) // it fails during faults
				time.Sleep(pause)
			}
		})
	}
	t.Cleanup(func() { stop(); running.Wait() })
}

// anyWrites reports whether one of the members accepts a write in time.
func anyWrites(t *testing.T, members []*clusterMember, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	var running sync.WaitGroup
	for _, m := range members {
		running.Go(func() {
			for ctx.Err() == nil {
				if _, err := m.client.Put(ctx, "probe", largeValue); err == nil {
					cancel()
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	running.Wait()
	return ctx.Err() == context.Canceled
}

// verdictScene is a cluster of a leader and the followers a and b. Faults spare a, where the doctor asks.
type verdictScene struct {
	*cluster
	lead, a, b *clusterMember
	out        []*clusterMember // cannot be suspended, or do not belong to the cluster any more
	witness    *clusterMember   // nil: none
}

// newVerdictScene returns a healthy cluster of three voters, which may have a special third member.
func newVerdictScene(t *testing.T, third string) *verdictScene {
	s := &verdictScene{cluster: &cluster{t: t, network: network.New(), flags: []string{"--logger=zap"}}}
	switch third {
	case withWitness:
		s.cluster, s.witness = newWitnessCluster(t)
	case withOwnDisk:
		s.newMember()
		s.newMember()
		s.newMember().dir = filepath.Join(newDisk(t), "data")
		s.bootstrap(0)
	default:
		s.bootstrap(3)
	}
	s.await("a healthy cluster", func() bool { return statusCode(s.members[0]) == 0 })
	s.lead = s.leader()
	others := append(s.others(s.lead), s.witness)
	s.a, s.b = others[0], others[1]
	return s
}

const (
	withWitness = "witness"
	withOwnDisk = "own disk"
)

// freeze makes the disk of the third member hang, while that member leads or follows.
func (s *verdictScene) freeze(t *testing.T, leading bool) {
	m := s.members[2]
	s.lead, s.a, s.b = s.members[0], s.members[1], m
	if leading {
		s.lead, s.b = m, s.members[0]
	}
	s.await("the chosen leader", func() bool {
		_, err := s.leader().client.MoveLeader(t.Context(), s.lead.id)
		return err == nil
	})
	disk := filepath.Dir(m.dir)
	t.Cleanup(func() { _ = exec.Command("fsfreeze", "--unfreeze", disk).Run() }) // or it is not frozen
	run(t, "fsfreeze", "--freeze", disk)
	s.out = append(s.out, m)
}

func (s *verdictScene) disturb(what network.Fault, from, to *clusterMember) {
	s.network.Set(what, network.Way{From: from.id, To: to.id})
}

func (s *verdictScene) sever(x, y *clusterMember) {
	s.network.Set(network.Fault{Hold: true}, network.Way{From: x.id, To: y.id}, network.Way{From: y.id, To: x.id})
}

func (s *verdictScene) lose(members ...*clusterMember) {
	for _, m := range members {
		m.Kill()
	}
	s.out = append(s.out, members...)
}

var verdictFaults = []struct {
	name   string
	causes []string // one of which the doctor must name
	third  string   // see newVerdictScene
	inject func(*testing.T, *verdictScene)
}{
	{"none", []string{"healthy"}, "", func(*testing.T, *verdictScene) {}},
	{"follower killed", []string{"member-down"}, "", func(_ *testing.T, s *verdictScene) { s.lose(s.b) }},
	{"leader killed", []string{"member-down"}, "", func(_ *testing.T, s *verdictScene) { s.lose(s.lead) }},
	{"quorum killed", []string{"no-quorum"}, "", func(_ *testing.T, s *verdictScene) { s.lose(s.lead, s.b) }},
	{"follower suspended", []string{"member-down"}, "", func(t *testing.T, s *verdictScene) {
		s.b.Pause(t)
		s.out = append(s.out, s.b)
	}},
	{"leader isolated", []string{"member-down"}, "", func(_ *testing.T, s *verdictScene) {
		s.sever(s.lead, s.a)
		s.sever(s.lead, s.b)
	}},
	{"follower receives nothing", []string{"member-down"}, "", func(_ *testing.T, s *verdictScene) {
		s.disturb(network.Fault{Hold: true}, s.lead, s.b)
		s.disturb(network.Fault{Hold: true}, s.a, s.b)
	}},
	{"link to the leader", []string{"member-leaderless", "link-down"}, "", func(_ *testing.T, s *verdictScene) {
		s.sever(s.lead, s.b)
	}},
	{"link from the asked member to the leader", []string{"member-leaderless", "link-down"}, "",
		func(_ *testing.T, s *verdictScene) { s.sever(s.lead, s.a) }},
	{"link between followers", []string{"link-down"}, "", func(_ *testing.T, s *verdictScene) { s.sever(s.a, s.b) }},
	{"MTU towards a follower", []string{"member-log-stalled"}, "", func(_ *testing.T, s *verdictScene) {
		s.disturb(network.Fault{MTU: 1400}, s.lead, s.b)
		s.disturb(network.Fault{MTU: 1400}, s.a, s.b)
	}},
	{"MTU on all links", []string{"writes-stalled"}, "", func(_ *testing.T, s *verdictScene) {
		s.network.Set(network.Fault{MTU: 1400}, ways(s.members, s.members)...)
	}},
	{"older data directory", []string{"member-down"}, "", func(t *testing.T, s *verdictScene) {
		s.b.Kill()
		run(t, "cp", "-a", s.b.dir, s.b.dir+".old")
		s.start(s.b, "new")
		s.b.ready(t, s.b.client)
		s.put(20, 10)
		s.b.ready(t, s.b.client)
		s.lose(s.b)
		run(t, "rm", "-r", s.b.dir)
		run(t, "mv", s.b.dir+".old", s.b.dir)
		s.start(s.b, "new")
		s.b.ExitCode(t) // it notices that it has lost entries
	}},
	{"follower's disk hangs", []string{"member-log-stalled"}, withOwnDisk, func(t *testing.T, s *verdictScene) {
		s.freeze(t, false)
	}},
	{"leader's disk hangs", []string{"member-log-stalled"}, withOwnDisk, func(t *testing.T, s *verdictScene) {
		s.freeze(t, true)
	}},
	{"corrupt member", []string{"member-corrupt"}, "", func(t *testing.T, s *verdictScene) {
		s.forge(s.b)
		s.start(s.b, "new")
	}},
	{"clone of a follower", []string{"healthy"}, "", func(t *testing.T, s *verdictScene) {
		clone := *s.b
		clone.site = newSite(t)
		s.b.Pause(t)
		run(t, "cp", "-a", s.b.dir, clone.dir)
		if err := s.b.Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		s.start(&clone, "new")
		clone.ExitCode(t) // it finds the original running
	}},
	{"witness", []string{"healthy"}, withWitness, func(*testing.T, *verdictScene) {}},
	{"witness killed", []string{"member-down"}, withWitness, func(_ *testing.T, s *verdictScene) {
		s.lose(s.witness)
	}},
	{"leader killed beside a witness", []string{"member-down"}, withWitness,
		func(_ *testing.T, s *verdictScene) { s.lose(s.lead) }},
	{"MTU from a follower", []string{"member-blocked"}, "", func(_ *testing.T, s *verdictScene) {
		s.disturb(network.Fault{MTU: 1400}, s.a, s.lead)
	}},
	{"alarm", []string{"writes-stopped"}, "", func(t *testing.T, s *verdictScene) {
		raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: s.a.id, Alarm: pb.AlarmType_NOSPACE}
		if _, err := pb.NewMaintenanceClient(s.a.client.ActiveConnection()).Alarm(t.Context(), raise); err != nil {
			t.Fatal(err)
		}
	}},
}

// TestVerdict_MatchesReality records what the doctor claims after a fault, and then tries it out.
func TestVerdict_MatchesReality(t *testing.T) {
	testenv.Campaign(t)
	for _, f := range verdictFaults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			s := newVerdictScene(t, f.third)
			defer s.keepOutput()
			keepWriting(t, s.lead, 1, 200*time.Millisecond)
			keepWriting(t, s.a, 1, 200*time.Millisecond)

			f.inject(t, s)
			injected := time.Now()
			var claimed claim
			var asked time.Duration
			for ; ; time.Sleep(500 * time.Millisecond) {
				asked, claimed = time.Since(injected), askDoctor(t, s.a)
				if asked > verdictDelay {
					t.Fatalf("the doctor has not named one of %v in time; after %v: %+v", f.causes, asked, claimed)
				}
				if claimed.names(f.causes) && claimed.Status.ID != "no-leader" {
					break
				}
			}
			for time.Since(injected) < 2*verdictDelay {
				late := time.Since(injected) > verdictDelay
				if again := askDoctor(t, s.a); late &&
					(again.Status.ID == "healthy") != (claimed.Status.ID == "healthy") {
					t.Fatalf("after %v the verdict has changed from %+v to %+v", time.Since(injected), claimed, again)
				}
				time.Sleep(time.Second)
			}
			t.Logf("after %v: %s %+v", asked.Round(100*time.Millisecond), claimed.Status.Title, claimed.Findings)
			s.await("status to agree", func() bool {
				return (statusCode(s.a) == 0) == (claimed.Status.ID == "healthy")
			})
			if slices.Contains(f.causes, "member-blocked") {
				s.await("/readyz to fail", func() bool {
					r, err := http.Get("http://" + s.a.addr + "/readyz")
					return err == nil && r.Body.Close() == nil && r.StatusCode == http.StatusServiceUnavailable
				})
			}
			s.check(t, claimed)
		})
	}
}

// check tries out a claim. What must succeed has a long time, and what must fail a short one, so that a busy machine
// cannot fail the test.
func (s *verdictScene) check(t *testing.T, claimed claim) {
	const enough = 3 * time.Second // for an election and a write
	waitFor := map[bool]time.Duration{true: timeout, false: enough}
	members := slices.DeleteFunc(slices.Clone(s.members), func(m *clusterMember) bool {
		return slices.Contains(s.out, m)
	})
	if wrote := anyWrites(t, members, waitFor[claimed.writable()]); wrote != claimed.writable() {
		t.Fatalf("the doctor says %q, but a write succeeded: %v", claimed.Status.Title, wrote)
	}
	if !claimed.writable() {
		return
	}
	if s.witness != nil && claimed.survives() {
		resume := paused(s.witness)
		if !anyWrites(t, members, timeout) {
			t.Errorf("the doctor says %q, but writes stop without the witness", claimed.Status.Title)
		}
		resume()
	}
	for i, m := range members {
		resume := paused(m)
		wrote := anyWrites(t, slices.Delete(slices.Clone(members), i, i+1), waitFor[claimed.survives()])
		resume()
		switch {
		case !wrote && claimed.survives():
			t.Fatalf("the doctor says %q, but writes stop without %s", claimed.Status.Title, m.name)
		case !wrote:
			return
		}
	}
	if !claimed.survives() && !claimed.cautious() {
		t.Errorf("the doctor says %q, but the cluster survived the loss of each member", claimed.Status.Title)
	}
}

func TestVerdict_NoFalseAlarmUnderLoad(t *testing.T) {
	testenv.Campaign(t)
	duration := testenv.Duration(0, 0, testenv.CampaignSize(time.Minute, 30*time.Minute))
	c := newCluster(t, 3, []string{"--logger=zap", "--auto-compaction-retention=10s"})
	c.await("a healthy cluster", func() bool { return statusCode(c.members[0]) == 0 })
	for _, m := range c.members {
		keepWriting(t, m, 32, 0)
	}
	asked := 0
	for began := time.Now(); time.Since(began) < duration; asked++ {
		if claimed := askDoctor(t, c.members[asked%3]); claimed.Status.ID != "healthy" {
			t.Errorf("after %v: %+v", time.Since(began), claimed)
		}
		time.Sleep(300 * time.Millisecond)
	}
	t.Logf("%d verdicts during %d writes", asked, c.status(c.members[0]).Header.Revision)
}
