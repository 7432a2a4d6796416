//go:build process

package main

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// outputAt runs a command against some members, and returns its output on one line.
func outputAt(t *testing.T, command string, members ...*process.Server) string {
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL())
	}
	args := []string{command, "--endpoints=" + strings.Join(urls, ",")}
	out, _ := exec.Command(process.Binary(t), args...).CombinedOutput() // findings set the exit code
	return strings.Join(strings.Fields(string(out)), " ")
}

func awaitHealthy(t *testing.T, m *process.Server) {
	t.Helper()
	wait.For(t, "a healthy cluster", func() bool { return strings.HasPrefix(outputAt(t, "doctor", m), "Healthy") })
}

func TestDoctor_NoticesAFrozenMemberAtOnce(t *testing.T) {
	testenv.Full(t)
	s := newFailoverSite(t)
	s.run("kvorum auth disable")
	awaitHealthy(t, s.members[0])
	s.members[1].Pause(t)
	doctor := exec.Command(process.Binary(t), "doctor", "--endpoints="+s.members[0].ClientURL())
	raw, err := doctor.CombinedOutput()
	out := strings.Join(strings.Fields(string(raw)), " ")
	hasNoticed := doctor.ProcessState.ExitCode() == 1 && regexp.MustCompile(`(does not respond|has not responded)`).MatchString(out)
	if !hasNoticed || strings.Contains(out, "Healthy") || strings.Contains(out, "firewall") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestStatus_ReadsTheAlarmsWhileAMemberIsFrozen(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newFailoverSite(t)
	s.freeze(s.members[0])
	// With this timeout, the login at the frozen member lasts as long as the whole command may.
	s.run(`says "alarms *none" kvorum status --dial-timeout=10s`)
}

func TestDoctor_AsksTheOthersAboutACutOffMember(t *testing.T) {
	testenv.Full(t)
	members := process.StartCluster(t, 3, process.Options{Flags: []string{"--console=on"}, Relayed: true})
	list, err := pb.NewClusterClient(members[0].Dial(t)).MemberList(t.Context(), &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		t.Cleanup(m.Kill)
	}
	members[0].CutOff(list.Members)
	if out := outputAt(t, "doctor", members[1]); strings.Contains(out, "Healthy") {
		t.Errorf("right after the partition: %s", out)
	}
	for _, command := range []string{"doctor", "status"} {
		var out string
		wait.For(t, command+" to name the member", func() bool {
			out = outputAt(t, command, members[0])
			return strings.Contains(out, "No quorum") || strings.Contains(out, "m1 is down") && strings.Contains(out, "cut off")
		})
		if strings.Contains(out, "No quorum") || strings.Contains(out, "recover") || strings.Contains(out, "unknown") {
			t.Errorf("%s: %s", command, out)
		}
	}
	if out := outputAt(t, "doctor", members[0]); strings.Contains(out, "This is normal") {
		t.Errorf("a partition is taken for a restart: %s", out)
	}
}

func TestDoctor_GivesNoFalseAdviceDuringARollingRestart(t *testing.T) {
	testenv.Full(t)
	members := process.StartCluster(t, 3, process.Options{Flags: []string{"--console=on"}})
	awaitHealthy(t, members[0])
	falseAdvice := regexp.MustCompile(`firewall|-timeout|the network|kvorum recover`)
	var (
		doctors     sync.WaitGroup
		done        atomic.Bool
		runs, wrong atomic.Int32
	)
	defer func() {
		done.Store(true)
		doctors.Wait()
		t.Logf("%d of %d runs gave false advice", wrong.Load(), runs.Load())
	}()
	for i := range members {
		doctors.Go(func() {
			for ; !done.Load(); runs.Add(1) {
				if out := outputAt(t, "doctor", slices.Concat(members[i:], members[:i])...); falseAdvice.MatchString(out) {
					wrong.Add(1)
					t.Error(out)
				}
			}
		})
	}
	for range 3 {
		for _, m := range members {
			m.Stop()
			m.Run(t)
			awaitHealthy(t, m)
		}
	}
}
