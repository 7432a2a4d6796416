//go:build process

package crash

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// bootstrapAt bootstraps a cluster with a member on each machine, at the given URLs.
func bootstrapAt(t *testing.T, machines []*machine, urls []string) (members []*resident) {
	t.Helper()
	for i, url := range urls {
		members = append(members, newResident(i+1, machines[i]))
		members[i].url = url
	}
	bootstrapResidents(t, members, func(*resident) []string { return nil })
	return members
}

// suffices proves that these members are a working cluster without the others, which are stopped meanwhile.
func suffices(t *testing.T, what string, all []*resident, some ...*resident) {
	t.Helper()
	for _, m := range all {
		stopped := true
		for _, one := range some {
			stopped = stopped && one != m
		}
		if stopped {
			m.Pause(t)
			defer m.Process.Signal(syscall.SIGCONT)
		}
	}
	for _, m := range some {
		writes(t, what, m)
	}
}

func writes(t *testing.T, what string, m *resident) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	for {
		one, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := m.client.Put(one, "key", what)
		cancel()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s: %s does not write: %v\n%s", what, m.name, err, m.Log)
		}
	}
}

// Each member that others cannot dial takes part fully, whatever the reason.
func TestOneDirection_Suffices(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2), l.machine(3)}
	members := bootstrapAt(t, machines, []string{machines[0].url(), machines[1].url(), machines[2].url()})
	for i, from := range machines {
		for j, to := range machines {
			if i == j {
				continue
			}
			what := fmt.Sprintf("%s cannot dial %s", members[i].name, members[j].name)
			began := time.Now()
			to.refuse(from)
			suffices(t, what, members, members[i], members[j])
			if i == 0 && j == 1 {
				wait.For(t, "the status names the link", func() bool {
					return strings.Contains(from.output(kvorum, "--endpoints=http://"+from.address+":2379", "status"), "m1 cannot connect to m2")
				})
			}
			to.permit()
			t.Logf("%s: written after %v", what, time.Since(began).Round(time.Millisecond))
		}
	}
}

// A member that others cannot dial receives its first data, too.
func TestOneDirection_SufficesToJoin(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2)}
	members := bootstrapAt(t, machines[:1], []string{machines[0].url()})
	machines[1].refuse(machines[0])
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if _, err := members[0].client.MemberAddAsLearner(ctx, []string{machines[1].url()}); err != nil {
		t.Fatal(err)
	}
	m2 := newResident(2, machines[1])
	m2.start(machines[1], machines[1].url(), "--initial-cluster=m1="+machines[0].url()+",m2="+machines[1].url(), "--initial-cluster-state=existing")
	wait.For(t, "the new member has the data", func() bool {
		list, err := members[0].client.MemberList(ctx)
		return err == nil && len(list.Members) == 2 && list.Members[0].Name != "" && list.Members[1].Name != ""
	})
}

func TestMovedMember_IsRecordedAtItsNewAddress(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2), l.machine(3)}
	members := bootstrapAt(t, machines, []string{machines[0].url(), machines[1].url(), machines[2].url()})
	recorded := func(m *resident, url string) {
		t.Helper()
		wait.For(t, fmt.Sprintf("%s is recorded at %s", m.name, url), func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			list, err := members[0].client.MemberList(ctx)
			if err != nil {
				return false
			}
			for _, one := range list.Members {
				if one.Name == m.name {
					return len(one.PeerURLs) == 1 && one.PeerURLs[0] == url
				}
			}
			return false
		})
	}

	// Its former machine is gone, and answers nothing.
	moved := members[2]
	moved.Kill()
	machines[2].unplug()
	elsewhere := l.machine(4)
	moved.start(elsewhere, elsewhere.url())
	wait.For(t, "it listens", func() bool {
		conn, err := net.Dial("tcp", elsewhere.address+":2380")
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	began := time.Now()
	writes(t, "moved", moved)
	t.Logf("%s serves %v after it listens at its new address", moved.name, time.Since(began).Round(time.Millisecond))
	recorded(moved, elsewhere.url())

	// Two members exchange their machines.
	a, b := members[1], members[2]
	for _, m := range []*resident{a, b} {
		m.Kill()
	}
	at := a.at
	a.start(b.at, b.at.url())
	b.start(at, at.url())
	writes(t, "exchanged", a)
	writes(t, "exchanged", b)
	recorded(a, a.at.url())
	recorded(b, b.at.url())
	suffices(t, "the exchanged members", members, a, b)

	// The settings of a member are often older than what "member update" has recorded.
	a.Kill()
	a.start(a.at, b.at.url())
	writes(t, "old settings", a)
	wait.For(t, "it finds out", func() bool {
		return strings.Contains(a.Log.String(), "the members reach this one at its recorded address")
	})
	recorded(a, a.at.url())
}

func TestName_MayResolveLateAndDisappear(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2), l.machine(3)}
	members := bootstrapAt(t, machines, []string{machines[0].url(), machines[1].url(), "http://m3.test:2380"})
	suffices(t, "before the name resolves", members, members[0], members[2])
	l.resolve(map[string]string{"m3.test": machines[2].address})
	suffices(t, "with the name", members, members[1], members[2])
	l.resolve(nil)
	members[2].Kill()
	members[2].start(machines[2], "http://m3.test:2380")
	suffices(t, "after the name has disappeared", members, members[0], members[2])
}

func TestMemberBehindNAT_TakesPart(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	l := newLAN(t)
	machines := []*machine{l.machine(1), l.machine(2), l.behindNAT(3)}
	members := bootstrapAt(t, machines, []string{machines[0].url(), machines[1].url(), machines[2].url()})
	suffices(t, "behind NAT", members, members[0], members[2])
	suffices(t, "behind NAT", members, members[1], members[2])
}

// A cluster of one member can grow after that has moved. Its members have certificates for their addresses.
func TestMovedOnlyMember_CanBeJoined(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	l := newLAN(t)
	dir := t.TempDir()
	serve := func(m *machine, name string, flags ...string) *process {
		return start(t, append([]string{
			"ip", "netns", "exec", m.space, kvorum, "server", "--name=" + name, "--data-dir=" + filepath.Join(dir, name), "--host=" + m.address,
		}, flags...)...)
	}
	before, after, second := l.machine(1), l.machine(2), l.machine(3)
	first := serve(before, "m1")
	wait.For(t, "the first member serves", func() bool { return strings.Contains(first.Log.String(), "ready to serve") })
	first.Kill()

	first = serve(after, "m1")
	wait.For(t, "it serves again", func() bool { return strings.Contains(first.Log.String(), "ready to serve") })
	command := after.output(kvorum, "join-token", "--data-dir="+filepath.Join(dir, "m1"))
	token := regexp.MustCompile(`kvj1_\S+`).FindString(command)
	joined := serve(second, "m2", "--join="+after.address+":2380", "--join-token="+token)
	wait.For(t, "the second member is a voter", func() bool { return strings.Contains(joined.Log.String(), "this member is a voter now") })
	wait.For(t, "the new address is recorded", func() bool {
		return strings.Contains(first.Log.String(), "the cluster has recorded its new address")
	})
}
