//go:build process

package compat

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// The tests in this file run other projects' programs through events at the members, and count what their users lose.
//
// All programs use one cluster at the same time. They list all members, and choose their own. So each event strikes every member in
// turn, twice a follower and then the leader, and thereby reaches each program's own member at least once. Whether it does so again is
// chance. A cell of the table is therefore not a sum, but the most that one copy of a program has lost in one strike.

var (
	eventsFlag   = flag.String("events", "", "run only the events of TestEvents whose names match this regular expression")
	programsFlag = flag.String("programs", "", "run only the programs of TestEvents whose names match this regular expression")
)

// TestEvents_CostNoMoreThanWithEtcd prints the table in README.md. Both stores run at the same time, so that they
// meet the same load on the machine.
func TestEvents_CostNoMoreThanWithEtcd(t *testing.T) {
	testenv.Campaign(t)
	events := slices.DeleteFunc([]event{restartEvent, removalEvent, killEvent, freezeEvent, cutEvent, quorumEvent}, func(e event) bool {
		return !regexp.MustCompile(*eventsFlag).MatchString(e.name)
	})
	if *eventsFlag == "" {
		events = testenv.Sample(t, 1, events)
	}
	var programs []foreignProgram
	for _, p := range foreignPrograms {
		if regexp.MustCompile(*programsFlag).MatchString(p.name) {
			t.Run(p.name+" is installed", func(t *testing.T) { // a missing program skips only its row
				p.require(t)
				programs = append(programs, p)
			})
		}
	}

	var ofKvorum, ofEtcd lossTable
	kvorum, etcd := process.Binary(t), etcd37(t)
	var stores sync.WaitGroup
	stores.Go(func() {
		t.Run("kvorum", func(t *testing.T) {
			ofKvorum = runEvents(startEventCluster(t, kvorum, "--enable-v2=true"), programs, events)
		})
	})
	stores.Go(func() {
		withV3 := slices.DeleteFunc(slices.Clone(programs), func(p foreignProgram) bool { return p.atEtcd != "" })
		t.Run("etcd", func(t *testing.T) { ofEtcd = runEvents(startEventCluster(t, etcd), withV3, events) })
	})
	stores.Wait()
	if ofKvorum == nil || ofEtcd == nil {
		return // it has failed, or -run has excluded it
	}

	for _, p := range programs {
		for _, e := range events {
			if own, other := ofKvorum[cell{p.name, e.name}], ofEtcd[cell{p.counterpart(), e.name}]; own.exceeds(other) {
				t.Errorf("%s loses more in a %s with kvorum (%v) than with etcd (%v)", p.name, e.name, own, other)
			}
		}
	}
	t.Log("\n" + formatTable(programs, events, ofKvorum, ofEtcd))
}

// formatTable returns Markdown with a row for each program and store. A cell is bold if the other store loses more.
func formatTable(programs []foreignProgram, events []event, ofKvorum, ofEtcd lossTable) string {
	text := "| program | store |"
	for _, e := range events {
		text += " " + e.name + " |"
	}
	text += "\n|---|---|" + strings.Repeat("---|", len(events)) + "\n"
	format := func(own, other losses) string {
		if other.exceeds(own) {
			return fmt.Sprintf(" **%v** |", own)
		}
		return fmt.Sprintf(" %v |", own)
	}
	for _, p := range programs {
		first, second := "| "+p.name+" | kvorum |", "| | etcd |"
		for _, e := range events {
			own, other := ofKvorum[cell{p.name, e.name}], ofEtcd[cell{p.counterpart(), e.name}]
			first, second = first+format(own, other), second+format(other, own)
		}
		text += first + "\n"
		if p.atEtcd == "" {
			text += second + "\n"
		}
	}
	return text
}

// TestEvents_KeepPatroniAndEtcdctlRunning runs a part of that table with kvorum alone, and ignores the seconds.
func TestEvents_KeepPatroniAndEtcdctlRunning(t *testing.T) {
	testenv.Campaign(t)
	testenv.Parallel(t)
	programs := slices.DeleteFunc(slices.Clone(foreignPrograms), func(p foreignProgram) bool {
		return p.name != "Patroni" && !strings.HasPrefix(p.name, "etcdctl")
	})
	for _, p := range programs {
		p.require(t)
	}
	withEtcd := map[cell]losses{{"etcdctl watch", "cut"}: {endedWatch: 1}} // it requires a leader
	for cell, lost := range runEvents(startEventCluster(t, process.Binary(t)), programs, []event{cutEvent, removalEvent}) {
		lost[secondWithoutService] = 0
		if lost.exceeds(withEtcd[cell]) {
			t.Errorf("%s loses %v in a %s, and %v with etcd", cell.program, lost, cell.event, withEtcd[cell])
		}
	}
}

type (
	cell      struct{ program, event string }
	lossTable map[cell]losses
)

// runEvents starts the programs, and strikes each member with each event.
func runEvents(c *eventCluster, programs []foreignProgram, events []event) lossTable {
	t := c.t
	u := &usage{}
	var stop context.CancelFunc
	u.ctx, stop = context.WithCancel(t.Context())
	defer u.running.Wait()
	defer stop()
	for _, m := range c.members {
		u.running.Go(func() { m.tick(u.ctx) })
	}
	var memory time.Duration
	for _, p := range programs {
		memory = max(memory, p.memory)
		for _, use := range p.start(c) {
			u.copies = append(u.copies, &programCopy{program: p.name, use: use})
		}
	}
	for _, stuck := range u.resume(3 * time.Minute) {
		_, details := stuck.meter.take()
		t.Fatalf("%s does not start: %q", stuck.program, details)
	}
	for _, p := range u.copies {
		p.meter.take()
	}

	table := lossTable{}
	for _, e := range events {
		for pending := slices.Clone(c.members); len(pending) > 0; {
			// A strike must not be charged for an earlier event, nor for an earlier strike that has left a member without a leader.
			if len(pending) == len(c.members) || e.isolates {
				time.Sleep(memory)
			}
			role := "a follower"
			if len(pending) == 1 {
				role = "the leader"
				c.lead(pending[0])
			}
			leader := c.leader()
			next := max(0, slices.IndexFunc(pending, func(m *eventMember) bool { return m != leader }))
			m := pending[next]
			pending = slices.Delete(pending, next, next+1)

			t.Logf("%s: %s at %s, %s", time.Now().Format(time.TimeOnly), e.name, m.Name, role)
			e.strike(c, m)
			c.awaitMembers()
			u.recover(t)
			for _, p := range u.copies {
				lost, details := p.meter.take()
				table[cell{p.program, e.name}] = table[cell{p.program, e.name}].worst(lost)
				if lost != (losses{}) {
					t.Logf("\t%s: %v %q", p.program, lost, details)
				}
			}
		}
	}
	return table
}

// A use uses a program, and reports each success and loss. It returns when the context ends, or when the program has given up.
type use func(ctx context.Context, m *meter)

// A programCopy is one of the running copies of a program.
type programCopy struct {
	program string
	use     use
	meter   meter

	stop  context.CancelFunc
	ended <-chan struct{} // nil before the first start
}

func (p *programCopy) runs() bool {
	select {
	case <-p.ended:
		return false
	default:
		return p.ended != nil
	}
}

// usage is all that uses a cluster.
type usage struct {
	ctx     context.Context
	running sync.WaitGroup
	copies  []*programCopy
}

// resume starts the programs that do not run, and waits until each has served since the call. It returns those that have not in time.
func (u *usage) resume(limit time.Duration) (stuck []*programCopy) {
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		stuck = slices.DeleteFunc(slices.Clone(u.copies), func(p *programCopy) bool { return p.meter.servedSince(began) })
		if len(stuck) == 0 || time.Since(began) > limit {
			return stuck
		}
		for _, p := range stuck {
			if !p.runs() {
				ctx, stop := context.WithCancel(u.ctx)
				ended := make(chan struct{})
				p.stop, p.ended = stop, ended
				u.running.Go(func() {
					defer close(ended)
					defer stop()
					p.use(ctx, &p.meter)
					p.meter.ended()
				})
			}
		}
	}
}

// recover waits until all programs serve after a strike. It restarts those that hang, as their user would.
func (u *usage) recover(t *testing.T) {
	const (
		settleTime = 2 * time.Second // in which a program may still notice a loss
		hangTime   = time.Minute     // exceeds the timeouts of all programs
	)
	time.Sleep(settleTime)
	for _, p := range u.resume(hangTime) {
		p.meter.lose(hang, "")
		p.stop()
		<-p.ended
	}
	for _, p := range u.resume(hangTime) {
		t.Fatalf("%s does not serve again", p.program)
	}
}
