//go:build process

package crash

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// newWitnessCluster returns two members that serve, and the witness.
func newWitnessCluster(t *testing.T) (*cluster, *clusterMember) {
	t.Helper()
	c := &cluster{t: t}
	first, second, witness := c.newMember(), c.newMember(), c.newMember()
	c.join(first)
	first.ready(t, first.client)
	c.join(second, "--join="+first.peer)
	c.awaitLog(second, "ready to serve client requests")
	c.joinWitness(witness, first)
	c.awaitLog(witness, "ready to vote")
	c.members = []*clusterMember{first, second}
	c.ready()
	return c, witness
}

func (c *cluster) joinWitness(m, to *clusterMember) {
	m.process = start(c.t, cmp.Or(m.program, kvorum), "witness", "--name=witness", "--data-dir="+m.dir, "--listen-peer-urls=http://"+m.peer,
		"--join="+to.peer, "--heartbeat-interval=50", "--election-timeout=500")
}

// steadyWrites are made by several clients until their context ends.
type steadyWrites struct {
	t       *testing.T
	writers sync.WaitGroup

	mu    sync.Mutex
	acks  []string
	last  time.Time
	pause time.Duration // the longest one between two acknowledged writes, since it was set to 0

	pauses map[string][]time.Duration // by what happened
}

func (w *steadyWrites) start(ctx context.Context, name string, c *clientv3.Client) {
	w.writers.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			key := fmt.Sprintf("%s/%06d", name, n)
			one, cancel := context.WithTimeout(ctx, time.Second)
			_, err := c.Put(one, key, key)
			cancel()
			if err == nil {
				w.mu.Lock()
				now := time.Now()
				w.acks, w.pause, w.last = append(w.acks, key), max(w.pause, now.Sub(w.last)), now
				w.mu.Unlock()
			}
		}
	})
}

func (w *steadyWrites) more() {
	w.t.Helper()
	count := func() int { w.mu.Lock(); defer w.mu.Unlock(); return len(w.acks) }
	from := count()
	wait.For(w.t, "writes", func() bool { return count() > from+50 })
}

// measure lets something happen, and records for how long writes pause.
func (w *steadyWrites) measure(what string, happen func()) {
	w.t.Helper()
	w.more()
	w.mu.Lock()
	w.pause = 0
	w.mu.Unlock()
	happen()
	w.more()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pauses[what] = append(w.pauses[what], w.pause)
}

// check waits for the end of the writes, and compares what was acknowledged with what the members have.
func (w *steadyWrites) check(c *cluster) {
	w.t.Helper()
	w.writers.Wait()
	c.wantEqual()
	c.wantKeys(w.acks)
	for what, all := range w.pauses {
		slices.Sort(all)
		part := func(percent int) time.Duration { return all[len(all)*percent/100].Round(time.Millisecond) }
		w.t.Logf("%s %d times: writes paused for p50 %v, p99 %v", what, len(all), part(50), part(99))
	}
	w.t.Logf("%d acknowledged writes, none lost", len(w.acks))
}

// roleOf names a member, or a witness, which is none of c.members.
func (c *cluster) roleOf(m *clusterMember) string {
	c.t.Helper()
	switch {
	case !slices.Contains(c.members, m):
		return "the witness"
	case m == c.leader():
		return "the leader"
	}
	return "a follower"
}

// Any one of two members and a witness can be killed at any time: writes go on, and none is lost.
func TestWitness_AnyOneIsKilled(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c, witness := newWitnessCluster(t)
	rng := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w := &steadyWrites{t: t, pauses: map[string][]time.Duration{}}
	for i := range 4 {
		w.start(ctx, fmt.Sprint(i), c.c)
	}
	for range testenv.ByTier(1, 4, testenv.CampaignSize(20, 100)) {
		victim := slices.Concat(c.members, []*clusterMember{witness})[rng.IntN(3)]
		w.measure(c.roleOf(victim)+" was killed", func() { victim.Kill() })
		if victim == witness {
			c.joinWitness(witness, c.members[0])
			c.awaitLog(witness, "ready to vote")
		} else {
			c.join(victim)
			victim.ready(t, victim.client)
		}
	}
	stop()
	w.check(c)
}

// Any one of three machines can lose its network, with the default timeouts.
func TestWitness_AnyOneIsCutOff(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2), l.machine(3)}
	c := &cluster{t: t}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w := &steadyWrites{t: t, pauses: map[string][]time.Duration{}}
	for i, at := range machines[:2] {
		r := newResident(i+1, at)
		flags := defaultTimeouts
		if i > 0 {
			flags = append(flags, "--join="+machines[0].address+":2380")
		}
		r.start(at, at.url(), flags...)
		r.ready(t, r.client)
		c.members = append(c.members, &clusterMember{name: r.name, site: site{addr: at.address + ":2379"}, process: r.process, client: r.client})
	}
	third := &clusterMember{name: "witness", process: start(t, "ip", "netns", "exec", machines[2].space, kvorum, "witness",
		"--data-dir="+filepath.Join(t.TempDir(), "data"), "--listen-peer-urls="+machines[2].url(), "--join="+machines[0].address+":2380")}
	c.awaitLog(third, "ready to vote")
	for i, m := range c.members {
		w.start(ctx, fmt.Sprint(i, "a"), m.client)
		w.start(ctx, fmt.Sprint(i, "b"), m.client)
	}

	for range testenv.CampaignSize(10, 100) {
		i := rand.IntN(3)
		victim := machines[i]
		w.measure(c.roleOf(slices.Concat(c.members, []*clusterMember{third})[i])+" was cut off", func() { victim.plug(false) })
		victim.plug(true)
		c.await("all three to work together", func() bool {
			answer, err := http.Get("http://" + machines[0].address + ":2379/api/v1/cluster")
			if err != nil {
				return false
			}
			defer answer.Body.Close()
			var is health.Cluster
			behind := func(m health.Member) bool { return m.EntriesBehind == nil || *m.EntriesBehind > 10 }
			return json.NewDecoder(answer.Body).Decode(&is) == nil && is.Status.Healthy() && !slices.ContainsFunc(is.Members, behind)
		})
	}
	stop()
	w.check(c)
}

// A member returns when the other one has failed. The witness has what was written in the meantime, and hands it over.
func TestWitness_HandsOver(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c, witness := newWitnessCluster(t)
	away := c.others(c.leader())[0]
	stays := c.others(away)[0]
	away.Kill()
	const keys = 5000 // more than the witness has in memory
	var writers sync.WaitGroup
	for w := range 10 {
		writers.Go(func() {
			for i := w; i < keys; i += 10 {
				if err := insist(t, func() error {
					_, err := stays.client.Put(t.Context(), fmt.Sprint("k", i), strings.Repeat("v", 1000))
					return err
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	if own := ownMemory(t, witness.Process.Pid); own > 32<<20 {
		t.Errorf("the witness has %d MiB of memory besides the program", own>>20)
	}
	stays.Kill()
	c.join(away)
	away.ready(t, away.client)
	r, err := away.client.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || r.Count != keys {
		t.Errorf("%v of %d keys, %v", r, keys, err)
	}
	c.await("the witness to hand over", func() bool { return away.leads(t.Context()) })

	// The data of a witness are of no use for a member, and the reverse.
	witness.Kill()
	wrong := start(t, kvorum, "server", "--data-dir="+witness.dir)
	if code := wrong.ExitCode(t); code != 1 || !strings.Contains(wrong.Log.String(), "belongs to a witness") {
		t.Errorf("a server with the data of a witness ended with %d:\n%s", code, wrong.Log)
	}
	wrong = start(t, kvorum, "witness", "--data-dir="+stays.dir)
	if code := wrong.ExitCode(t); code != 1 || !strings.Contains(wrong.Log.String(), "data of an ordinary member") {
		t.Errorf("a witness with the data of a member ended with %d:\n%s", code, wrong.Log)
	}
	left := start(t, kvorum, "recover", stays.dir, witness.dir)
	if code := left.ExitCode(t); code != 0 || !strings.Contains(left.Log.String(), "it belongs to a witness") {
		t.Errorf("recover ended with %d:\n%s", code, left.Log)
	}
}

// ownMemory returns the bytes of a process that are in memory and in no file.
func ownMemory(t *testing.T, pid int) (bytes int) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0 // another system
	}
	_, after, _ := strings.Cut(string(status), "RssAnon:")
	if _, err := fmt.Sscan(after, &bytes); err != nil {
		t.Fatal(err)
	}
	return bytes << 10
}

// A witness joins with a token, like any member. There is one at most, and it never stays alone.
func TestWitness_JoinsAndIsReplaced(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t}
	ctx := t.Context()
	first, second, witness, another := c.newMember(), c.newMember(), c.newMember(), c.newMember()
	url := func(m *clusterMember) string { return "--listen-peer-urls=https://" + m.peer }
	c.join(first, url(first))
	first.ready(t, first.client)
	printed := start(t, kvorum, "join-token", "--data-dir="+first.dir)
	printed.ExitCode(t)
	token := "--join-token=" + regexp.MustCompile(`kvj1_\S+`).FindString(printed.Log.String())
	c.join(second, url(second), "--join="+first.peer, token)
	c.awaitLog(second, "ready to serve client requests")
	vote := func(m *clusterMember) {
		m.process = start(t, kvorum, "witness", "--name="+m.name, "--data-dir="+m.dir, url(m), "--join="+first.peer, token)
	}
	vote(witness)
	c.awaitLog(witness, "ready to vote")

	if err := first.client.Sync(ctx); err != nil || len(first.client.Endpoints()) != 2 {
		t.Errorf("a client of etcd uses %v, %v", first.client.Endpoints(), err)
	}
	status := start(t, kvorum, "status", "--endpoints="+first.addr)
	if status.ExitCode(t); !strings.Contains(status.Log.String(), witness.name+"           witness") {
		t.Errorf("the status does not name the witness:\n%s", status.Log)
	}
	bundle := start(t, kvorum, "support-bundle", "--endpoints="+first.addr, "--profile=0", "--output="+filepath.Join(t.TempDir(), "bundle.tar.gz"))
	if code := bundle.ExitCode(t); code != 0 || !strings.Contains(bundle.Log.String(), witness.name+": is a witness") {
		t.Errorf("support-bundle ended with %d:\n%s", code, bundle.Log)
	}
	vote(another)
	if code := another.ExitCode(t); code != 1 || !strings.Contains(another.Log.String(), "has a witness already") {
		t.Errorf("a second witness ended with %d:\n%s", code, another.Log)
	}

	remove := func(m *clusterMember, id uint64) {
		t.Helper()
		c.await("the removal of "+m.name, func() bool {
			_, err := first.client.MemberRemove(ctx, id)
			if err != nil && !refusedWith(err, fault.Unhealthy) && !unanswered(err) {
				t.Fatal(err)
			}
			return err == nil
		})
		if code := m.ExitCode(t); code != 0 {
			t.Errorf("%s was removed and ended with %d:\n%s", m.name, code, m.Log)
		}
	}
	remove(second, c.status(second).Header.MemberId)
	if _, err := first.client.MemberRemove(ctx, c.status(first).Header.MemberId); !strings.Contains(fmt.Sprint(err), fault.OthersBehind.Text) {
		t.Errorf("the last member with data was removed: %v", err)
	}
	for _, m := range first.list(t) {
		if m.Name == witness.name {
			remove(witness, m.ID)
		}
	}
	vote(another)
	c.awaitLog(another, "ready to vote")
}
