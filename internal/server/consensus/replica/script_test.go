package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"

	"github.com/cockroachdb/datadriven"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// TestScripts runs the scripts in testdata/scripts. Each line is a step; the
// output contains the calls that have ended since the last one.
//
//	cluster 3 [keep=10] [lazy] [witness=3]   start members 1 to 3
//	tick 1 [n]                   advance the time of a member
//	beat [n]                     advance the time of all members, and settle
//	ended 2 1                    report to a member that the process of another has ended
//	round|append|apply 1         run one loop of a member once
//	campaign 1                   start an election
//	propose 1 a b                propose commands
//	barrier 1                    read
//	cancel                       cancel all calls
//	configure 1 v4 [refuse]      propose a membership change, with a command
//	transfer 1 2                 transfer leadership
//	cut 1 2 / mend               lose messages from 1 to 2 / stop that
//	lose / deliver / wire        lose, deliver or list all messages in flight
//	settle                       do everything that needs no tick
//	crash 1 / start 1 / add 4
//	break 1                      let Restore fail
//	status / lists               print the members' status / the applied commands
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/scripts", func(t *testing.T, path string) {
		cryptotest.SetGlobalRandom(t, 1)
		s := &script{t: t}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out strings.Builder
			for line := range strings.Lines(strings.TrimSpace(d.Cmd + argsOf(d) + "\n" + d.Input)) {
				s.line(&out, strings.Fields(line))
			}
			if out.Len() == 0 {
				return "ok\n"
			}
			return out.String()
		})
	})
}

func argsOf(d *datadriven.TestData) string {
	var b strings.Builder
	for _, a := range d.CmdArgs {
		b.WriteString(" " + a.String())
	}
	return b.String()
}

type script struct {
	*cluster
	t     *testing.T
	calls []namedCall
}

type namedCall struct {
	name string
	m    *member
	r    *Replica[int]
	call *Call[int]
}

func (s *script) line(out *strings.Builder, words []string) {
	if len(words) == 0 {
		return
	}
	number := func(i int) uint64 {
		var n uint64
		if _, err := fmt.Sscan(words[i], &n); err != nil {
			s.t.Fatalf("%v: %v", words, err)
		}
		return n
	}
	var m *member
	if s.cluster != nil && len(words) > 1 {
		var id uint64
		if _, err := fmt.Sscan(words[1], &id); err == nil {
			m = s.members[id]
		}
	}
	fail := func(err error) {
		if err != nil {
			fmt.Fprintln(out, err)
		}
	}
	switch words[0] {
	case "cluster":
		s.cluster = newCluster(nil, int(number(1)))
		for _, w := range words[2:] {
			fmt.Sscanf(w, "keep=%d", &s.keep)
			fmt.Sscanf(w, "witness=%d", &s.witness)
		}
		for _, id := range s.ids {
			s.members[id].machine.lazy = slices.Contains(words, "lazy")
			fail(s.members[id].start())
		}
	case "tick":
		n := uint64(1)
		if len(words) > 2 {
			n = number(2)
		}
		for range n {
			m.step.Tick()
		}
	case "beat":
		n := uint64(1)
		if len(words) > 1 {
			n = number(1)
		}
		for range n {
			fail(s.beat())
		}
	case "ended":
		m.r.ReportEnded(number(2))
	case "round":
		m.step.Round()
	case "append":
		_, err := m.step.Append()
		fail(err)
	case "apply":
		_, err := m.step.Apply()
		fail(err)
	case "campaign":
		m.r.core.Campaign()
	case "propose":
		for _, c := range words[2:] {
			s.calls = append(s.calls, namedCall{fmt.Sprintf("%v propose %s", m, c), m, m.r, m.step.Propose([]byte(c))})
		}
	case "barrier":
		s.calls = append(s.calls, namedCall{fmt.Sprintf("%v barrier", m), m, m.r, m.step.Barrier()})
	case "transfer":
		s.calls = append(s.calls, namedCall{fmt.Sprintf("%v transfer to %s", m, words[2]), m, m.r, m.step.TransferLeader(number(2))})
	case "configure":
		command := strings.Join(words[2:], "-")
		if len(words) > 3 && words[len(words)-1] == refuse {
			command = refuse
			words = words[:len(words)-1]
		}
		singles, err := pb.ConfChangesFromString(strings.Join(words[2:], " "))
		if err != nil {
			s.t.Fatal(err)
		}
		change := &pb.ConfChangeV2{Changes: singles, Context: []byte(command)}
		s.calls = append(s.calls, namedCall{fmt.Sprintf("%v configure %s", m, command), m, m.r, m.step.Configure(change)})
	case "cancel":
		for _, c := range s.calls {
			c.call.Cancel()
		}
		s.calls = nil
	case "cut":
		s.cut[[2]uint64{number(1), number(2)}] = true
	case "mend":
		clear(s.cut)
	case "lose":
		for len(s.wire) > 0 {
			s.deliver(0, true)
		}
	case "wire":
		for _, msg := range s.wire {
			fmt.Fprintf(out, "%s\n", raft.DescribeMessage(msg, describe))
		}
	case "deliver":
		for n := len(s.wire); n > 0; n-- {
			s.deliver(0, false)
		}
	case "settle":
		fail(s.settle())
	case "crash":
		m.crash(0)
	case "start":
		fail(m.start())
	case "break":
		m.machine.broken = true
	case "add":
		m = s.add(number(1), listState{})
		fail(m.start())
	case "status":
		for _, id := range s.ids {
			m := s.members[id]
			if m.down {
				fmt.Fprintf(out, "%v: down\n", m)
				continue
			}
			st := m.r.Status()
			fmt.Fprintf(out, "%v: %v of term %d, leader %d, commit %d, applied %d, voters %v", m, st.Role, st.Term, st.Leader, st.Commit, st.Applied, st.Voters)
			if len(st.Outgoing) > 0 {
				fmt.Fprintf(out, " from %v", st.Outgoing)
			}
			if len(st.Learners) > 0 {
				fmt.Fprintf(out, ", learners %v", st.Learners)
			}
			out.WriteString("\n")
		}
	case "lists":
		for _, id := range s.ids {
			fmt.Fprintf(out, "%v: %s\n", s.members[id], strings.Join(s.members[id].machine.now.items, " "))
		}
	default:
		s.t.Fatalf("unknown step %q", words[0])
	}
	s.outcomes(out)
}

// outcomes prints the calls that have ended.
func (s *script) outcomes(out *strings.Builder) {
	s.calls = slices.DeleteFunc(s.calls, func(c namedCall) bool {
		if c.m.r != c.r {
			return true // the member has crashed
		}
		result, err, done := c.call.Outcome()
		switch {
		case !done:
			return false
		case err != nil:
			fmt.Fprintf(out, "%s: %v\n", c.name, err)
		default:
			fmt.Fprintf(out, "%s: %d\n", c.name, result)
		}
		return true
	})
}

func describe(data []byte) string {
	id, commands, err := decodeFrame(data, nil)
	if err != nil {
		return fmt.Sprintf("%q", data)
	}
	return fmt.Sprintf("%d.%d.%d %s", id.Origin, id.Incarnation, id.Number, commands)
}
