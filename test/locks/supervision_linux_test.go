//go:build process

package locks

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A situation is a way in which a supervising command is started.
type situation struct {
	account uint32
	adjust  func(*exec.Cmd) // may be nil
}

var situations = map[string]situation{
	"init": {},
	"user": {account: cluster.Nobody},
	"pid1": {adjust: func(cmd *exec.Cmd) { // as in a container
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
		cmd.Args = append([]string{"sh", "-c", `mount -t proc proc /proc && exec "$@"`, "sh", cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	}},
	"pid1-outer-proc": {adjust: func(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID} }},
}

// scene is one case in one situation.
type scene struct {
	cluster.User
	name, dir string // name is unique among locks, queues, services and keys
	adjust    func(*exec.Cmd)
}

func newScene(t *testing.T, u cluster.User, name string, in situation) scene {
	if in.adjust != nil && os.Geteuid() != 0 {
		testenv.Missing(t, "this situation needs root")
	}
	u.Account = in.account
	return scene{u.In(t), name, cluster.SharedDir(t), in.adjust}
}

// supervise starts a command line, in which NAME is replaced, with a script as its last argument.
func (s scene) supervise(line, script string) *cluster.Command {
	cmd := s.Command(strings.ReplaceAll(line, "NAME", s.name), script)
	cmd.Dir, cmd.Env = s.dir, append(cmd.Env, "HOME="+s.dir)
	if s.adjust != nil {
		s.adjust(cmd)
	}
	return cluster.Launch(s.T(), cmd)
}

func (s scene) touch(file string) {
	if err := os.WriteFile(filepath.Join(s.dir, file), nil, 0o644); err != nil {
		s.T().Fatal(err)
	}
}

// hasOnlyGuards waits until the program has no descendants, not even zombies, except for its guard processes.
func hasOnlyGuards(t testing.TB, p *cluster.Command) {
	t.Helper()
	wait.For(t, "all descendants to be reaped", func() bool {
		stat := regexp.MustCompile(`(?s)^(\d+) \((.*)\) (.) (\d+) `)
		files, _ := filepath.Glob("/proc/[0-9]*/stat")
		parents, guards := map[string][]string{}, map[string]bool{}
		for _, file := range files {
			text, _ := os.ReadFile(file)
			if m := stat.FindStringSubmatch(string(text)); m != nil {
				parents[m[4]], guards[m[1]] = append(parents[m[4]], m[1]), m[2] == "kvorum-guard" && m[3] != "Z"
			}
		}
		for _, child := range parents[fmt.Sprint(p.Child.Process.Pid)] {
			if !guards[child] || len(parents[child]) > 0 {
				return false
			}
		}
		return true
	})
}

const (
	// lingering runs in another process group, and needs some time to stop. timeout repeats the signal to its group.
	lingering = `timeout 600 sh -c 'stop() { trap "" TERM; sleep 0.2; echo clean; exit; }; trap stop TERM
		echo runs; while :; do sleep 0.1; done' 2>/dev/null; echo finished`

	// stubborn is a script whose orphan has its own session, and ignores SIGTERM.
	stubborn = `(setsid sh -c 'trap "" TERM; echo runs; exec sleep 600' &); sleep 600`

	// untilGo waits for scene.touch("go").
	untilGo = `until [ -e go ]; do sleep 0.05; done`
)

var supervisedCases = map[string]func(scene){
	"lock-lost": func(s scene) {
		p := s.supervise("lock NAME --ttl 60 -- sh -c", lingering)
		p.Line("^runs$")
		s.Run("del --prefix " + s.name + "/")
		p.Ends(1, "^clean\nError: the lock was lost.*: the command was ended\n")
	},
	"lock-failed": func(s scene) {
		p := s.supervise("lock NAME --ttl 60 -- sh -c", "("+lingering+") & "+untilGo+"; exit 3")
		p.Line("^runs$")
		s.touch("go")
		p.Ends(3, "^clean\nError: exit status 3\n$")
	},
	"lock-killed": func(s scene) {
		p := s.supervise("lock NAME --ttl 60 -- sh -c", stubborn)
		p.Line("^runs$")
		p.Kill()
		p.Ends(-1, "^$")
	},
	"elect-terminated": func(s scene) {
		p := s.supervise("elect NAME me -- sh -c", lingering)
		p.Line("^runs$")
		p.Signal(syscall.SIGTERM)
		p.Ends(255, "^clean\nError: signal: terminated\n$")
		s.Want("POST locks/"+s.name, "", 200, "")
	},
	"work-restarted": func(s scene) {
		s.Want("POST queues/"+s.name+"?attempts=1", "job", 201, "")
		p := s.supervise("work NAME --ttl 60 -- sh -c", lingering)
		p.Line("^runs$")
		p.Signal(syscall.SIGTERM)
		p.Ends(0, "^clean\n.*job 1, attempt 1: signal: terminated\n$")
		s.Want("GET queues/"+s.name, "", 200, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
	},
	"work-orphans": func(s scene) {
		p := s.supervise("work NAME --ttl 60 -- sh -c",
			`read job; if [ $job = fails ]; then setsid sleep 600 & exit 1; fi; (`+untilGo+`; echo survived) &`)
		s.Want("POST queues/"+s.name, "succeeds", 201, "")
		s.Want("POST queues/"+s.name+"?attempts=1", "fails", 201, "")
		p.SkipTo("job 2 is dead")
		s.touch("go")
		p.Line("^survived$")
		hasOnlyGuards(s.T(), p)
		p.Signal(syscall.SIGTERM)
		p.Ends(0, "^$")
	},
	"register-command": func(s scene) {
		p := s.supervise("register NAME --drain-wait 0s --stop-timeout 10m -- sh -c", lingering)
		p.SkipTo("^runs$")
		p.Signal(syscall.SIGTERM)
		p.Ends(0, "(?m)^clean$")
	},
	"register-check": func(s scene) {
		p := s.supervise("register NAME "+port.Free(s.T())+" --check-timeout 200ms --check-interval 1h --check-command",
			`timeout 600 sleep 600 | cat`)
		p.SkipTo("timeout after 200ms")
		hasOnlyGuards(s.T(), p)
		p.Signal(syscall.SIGTERM)
		p.Ends(0, "")
	},
	"sync-reload": func(s scene) {
		s.Run("put /" + s.name + "/a 1")
		p := s.supervise("sync /NAME/ out.json --exec",
			`if [ -e go ]; then `+lingering+`; else setsid sh -c 'echo started; `+untilGo+`; echo survived' & fi`)
		p.SkipTo("^started$")
		s.touch("go")
		p.SkipTo("^survived$")
		hasOnlyGuards(s.T(), p)
		s.Run("put /" + s.name + "/a 2")
		p.SkipTo("^runs$")
		p.Signal(syscall.SIGTERM)
		p.SkipTo("^clean$")
	},
	"register-guard-killed": func(s scene) {
		p := s.supervise("register NAME -- sh -c", "("+stubborn+") & "+untilGo+"; kill -9 $PPID; wait")
		p.SkipTo("^runs$")
		s.touch("go")
		p.Ends(1, "its guard process had died")
	},
	"lock-guard-killed": func(s scene) {
		p := s.supervise("lock NAME --ttl 60 -- sh -c", "("+stubborn+") & "+untilGo+"; kill -9 $PPID; wait")
		p.Line("^runs$")
		s.touch("go")
		p.Ends(1, "its guard process had died")
	},
	"watch": func(s scene) {
		s.Run("put " + s.name + " 1")
		p := s.supervise("watch NAME --rev 1 -- sh -c", lingering)
		p.SkipTo("^runs$")
		p.Signal(syscall.SIGTERM)
		p.Line("^clean$")
	},
}

func TestSupervision_CoversTheTreeInEachSituation(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	member := cluster.Start(t, cluster.Options{}).User()
	for situationName, situation := range situations {
		for caseName, run := range supervisedCases {
			t.Run(situationName+"/"+caseName, func(t *testing.T) {
				t.Parallel()
				run(newScene(t, member, situationName+"-"+caseName, situation))
			})
		}
	}
}

func TestSupervision_ReportsProcessesOfAnotherUser(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	member := cluster.Start(t, cluster.Options{}).User()
	s := newScene(t, member, "other", situation{cluster.Nobody, func(cmd *exec.Cmd) { cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SETUID} }})
	defer s.touch("go")
	const asOther = `setpriv --reuid 65533 sh -c 'echo runs; while [ -d "$PWD" -a ! -e go ]; do sleep 0.1; done'`
	const denied = `could not stop PID \d+ \("sh"\): operation not permitted`
	left := s.supervise("lock NAME-left --ttl 60 -- sh -c", asOther+"; true")
	command := s.supervise("lock NAME-command --ttl 60 -- sh -c", "exec "+asOther)
	killed := s.supervise("lock NAME-killed --ttl 60 -- sh -c", "exec "+asOther)
	for _, p := range []*cluster.Command{left, command, killed} {
		p.Line("^runs$")
	}
	killed.Kill()
	killed.Line("^kvorum-guard: " + denied)
	s.Run("del --prefix other-")
	left.Line("^Error: the lock was lost, .*: " + denied)
	command.Line("^Warning: " + denied + ".* Waiting for the command")
	s.touch("go")
	left.Ends(1, "alongside the next holder")
	command.Ends(1, "^Error: the lock was lost, .*: "+denied)
}

func TestSupervision_DaemonOutlivesSyncWithReports(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	member := cluster.Start(t, cluster.Options{}).User()
	s := newScene(t, member, "daemon", situation{})
	s.Run("put /daemon/a 1")
	p := s.supervise("sync /NAME/ out.json --report --exec", `setsid sh -c 'echo started; `+untilGo+`; echo survived' &`)
	p.SkipTo("^started$")
	p.Signal(syscall.SIGTERM)
	wait.For(t, "sync to exit", func() bool {
		_, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.Child.Process.Pid))
		return err != nil
	})
	s.touch("go")
	p.SkipTo("^survived$")
}

func TestFinishWait_DelaysOnlySIGTERM(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	member := cluster.Start(t, cluster.Options{}).User()
	s := newScene(t, member, "finish", situation{})
	s.Want("POST queues/finish", "first", 201, "")
	s.Want("POST queues/finish", "second", 201, "")
	const script = "echo runs; " + untilGo + "; echo finished"
	lock := s.supervise("lock a --ttl 60 --finish-wait forever -- sh -c", script)
	work := s.supervise("work NAME --ttl 60 --finish-wait 10m -- sh -c", script)
	etcdctl := s.supervise("etcdctl lock b --ttl 60 -- sh -c", script)
	interrupted := s.supervise("lock c --ttl 60 --finish-wait forever -- sh -c", "echo runs; exec sleep 600")
	late := s.supervise("lock d --ttl 60 --finish-wait 300ms -- sh -c", script)
	for _, p := range []*cluster.Command{lock, work, etcdctl, interrupted, late} {
		p.Line("^runs$")
		p.Signal(syscall.SIGTERM)
	}
	late.Ends(255, "^Error: signal: terminated\n$")
	interrupted.Signal(syscall.SIGINT)
	interrupted.Ends(255, "^Error: signal: interrupt\n$")
	s.Want("POST locks/a", "", 409, "")
	s.touch("go")
	for _, p := range []*cluster.Command{lock, work, etcdctl} {
		p.Ends(0, "^finished\n$")
	}
	s.Want("POST locks/a", "", 200, "")
	s.Want("GET queues/finish", "", 200, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
}

func TestMinHold_RunsAShortJobOnce(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	const cron = "lock job --ttl 60 --wait 0 --min-hold "
	first := s.Start(cron+"1h -- sh -c", "echo runs; exit 3")
	first.Line("^runs$")
	hasOnlyGuards(t, first)
	s.Start(cron+"1h echo again").Ends(75, "is held by")
	first.Signal(syscall.SIGTERM)
	first.Ends(3, "exit status 3")

	s.Start(cron+"1h /no/such/program").Ends(1, "no such file")
	s.Start(cron+"200ms echo short").Ends(0, "^short\n$")
	s.Start(cron+"1h").Ends(128, "require a command")
	lost := s.Start(cron + "1h echo runs")
	lost.Line("^runs$")
	hasOnlyGuards(t, lost)
	s.Run("del --prefix job/")
	lost.Ends(1, "the lock was lost")
}
