//go:build process

package coord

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
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

var nobody = &syscall.Credential{Uid: 65534, Gid: 65534}

// situations are the ways in which a supervising command is started.
var situations = map[string]func(*exec.Cmd){
	"init": func(*exec.Cmd) {},
	"user": func(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Credential: nobody} },
	"pid1": func(cmd *exec.Cmd) { // as in a container
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
		cmd.Args = append([]string{"sh", "-c", `mount -t proc proc /proc && exec "$@"`, "sh", cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	},
	"pid1-outer-proc": func(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID} },
}

// sharedDir returns a directory that all users can use.
func sharedDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "supervision")
	if err == nil {
		t.Cleanup(func() { os.RemoveAll(dir) })
		err = os.Chmod(dir, 0o777|os.ModeSticky)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// sharedBinary returns a copy of the program that all users can run.
func sharedBinary(t *testing.T) string {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	path := filepath.Join(sharedDir(t), "kvorum")
	if out, err := exec.Command("install", "-m", "755", process.Binary(t), path).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return path
}

// scene is one case in one situation.
type scene struct {
	site
	name, dir, binary string // name is unique among locks, queues, services and keys
	situation         func(*exec.Cmd)
}

// supervise starts a command line, in which NAME is replaced, with a script as its last argument.
func (s scene) supervise(line, script string) program {
	cmd := s.command(strings.ReplaceAll(line, "NAME", s.name), script)
	cmd.Path, cmd.Dir, cmd.Env = s.binary, s.dir, append(cmd.Env, "HOME="+s.dir)
	s.situation(cmd)
	return startProgram(s.t, cmd)
}

func (s scene) touch(file string) {
	if err := os.WriteFile(filepath.Join(s.dir, file), nil, 0o644); err != nil {
		s.t.Fatal(err)
	}
}

// skipsTo reads lines until one matches.
func (p program) skipsTo(pattern string) {
	p.t.Helper()
	for !regexp.MustCompile(pattern).MatchString(p.prints("")) {
	}
}

// hasOnlyGuards waits until the program has no descendants, not even zombies, except for its guard processes.
func (p program) hasOnlyGuards() {
	p.t.Helper()
	wait.For(p.t, "all descendants to be reaped", func() bool {
		stat := regexp.MustCompile(`(?s)^(\d+) \((.*)\) (.) (\d+) `)
		files, _ := filepath.Glob("/proc/[0-9]*/stat")
		parents, guards := map[string][]string{}, map[string]bool{}
		for _, file := range files {
			text, _ := os.ReadFile(file)
			if m := stat.FindStringSubmatch(string(text)); m != nil {
				parents[m[4]], guards[m[1]] = append(parents[m[4]], m[1]), m[2] == "kvorum-guard" && m[3] != "Z"
			}
		}
		for _, child := range parents[fmt.Sprint(p.Process.Pid)] {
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
		p := s.supervise("kvorum lock NAME --ttl 60 -- sh -c", lingering)
		p.prints("^runs$")
		s.run("kvorum del --prefix " + s.name + "/")
		p.ends(1, "^clean\nError: the lock was lost.*: the command was ended\n")
	},
	"lock-killed": func(s scene) {
		p := s.supervise("kvorum lock NAME --ttl 60 -- sh -c", stubborn)
		p.prints("^runs$")
		_ = p.Process.Kill()
		p.ends(-1, "^$")
	},
	"elect-terminated": func(s scene) {
		p := s.supervise("kvorum elect NAME me -- sh -c", lingering)
		p.prints("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(255, "^clean\nError: signal: terminated\n$")
		s.expect("POST locks/"+s.name, 200, "")
	},
	"work-restarted": func(s scene) {
		s.send("POST queues/"+s.name+"?attempts=1", "job", 201, "")
		p := s.supervise("kvorum work NAME --ttl 60 -- sh -c", lingering)
		p.prints("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(0, "^clean\n.*job 1, attempt 1: signal: terminated\n$")
		s.expect("GET queues/"+s.name, 200, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
	},
	"work-orphans": func(s scene) {
		p := s.supervise("kvorum work NAME --ttl 60 -- sh -c",
			`read job; if [ $job = fails ]; then setsid sleep 600 & exit 1; fi; (`+untilGo+`; echo survived) &`)
		s.send("POST queues/"+s.name, "succeeds", 201, "")
		s.send("POST queues/"+s.name+"?attempts=1", "fails", 201, "")
		p.skipsTo("job 2 is dead")
		s.touch("go")
		p.prints("^survived$")
		p.hasOnlyGuards()
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(0, "^$")
	},
	"register-command": func(s scene) {
		p := s.supervise("kvorum register NAME --drain-wait 0s --stop-timeout 10m -- sh -c", lingering)
		p.skipsTo("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(0, "(?m)^clean$")
	},
	"register-check": func(s scene) {
		p := s.supervise("kvorum register NAME "+port.Free(s.t)+" --check-timeout 200ms --check-interval 1h --check-command",
			`timeout 600 sleep 600 | cat`)
		p.skipsTo("timeout after 200ms")
		p.hasOnlyGuards()
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(0, "")
	},
	"sync-reload": func(s scene) {
		s.run("kvorum put /" + s.name + "/a 1")
		p := s.supervise("kvorum sync /NAME/ out.json --exec",
			`if [ -e go ]; then `+lingering+`; else setsid sh -c 'echo started; `+untilGo+`; echo survived' & fi`)
		p.skipsTo("^started$")
		s.touch("go")
		p.skipsTo("^survived$")
		p.hasOnlyGuards()
		s.run("kvorum put /" + s.name + "/a 2")
		p.skipsTo("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.skipsTo("^clean$")
	},
	"register-guard-killed": func(s scene) {
		p := s.supervise("kvorum register NAME -- sh -c", "("+stubborn+") & "+untilGo+"; kill -9 $PPID; wait")
		p.skipsTo("^runs$")
		s.touch("go")
		p.ends(1, "its guard process had died")
	},
	"lock-guard-killed": func(s scene) {
		p := s.supervise("kvorum lock NAME --ttl 60 -- sh -c", "("+stubborn+") & "+untilGo+"; kill -9 $PPID; wait")
		p.prints("^runs$")
		s.touch("go")
		p.ends(1, "its guard process had died")
	},
	"watch": func(s scene) {
		s.run("kvorum put " + s.name + " 1")
		p := s.supervise("kvorum watch NAME --rev 1 -- sh -c", lingering)
		p.skipsTo("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.prints("^clean$")
	},
}

func TestSupervision_CoversTheTreeInEachSituation(t *testing.T) {
	testenv.Full(t)
	member, _ := start(t)
	binary := sharedBinary(t)
	for situationName, situation := range situations {
		for caseName, run := range supervisedCases {
			t.Run(situationName+"/"+caseName, func(t *testing.T) {
				t.Parallel()
				run(scene{site{t: t, addr: member.addr}, situationName + "-" + caseName, sharedDir(t), binary, situation})
			})
		}
	}
}

func TestSupervision_ReportsProcessesOfAnotherUser(t *testing.T) {
	testenv.Full(t)
	member, _ := start(t)
	s := scene{member, "other", sharedDir(t), sharedBinary(t), func(cmd *exec.Cmd) {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: nobody, AmbientCaps: []uintptr{unix.CAP_SETUID}}
	}}
	defer s.touch("go")
	const asOther = `setpriv --reuid 65533 sh -c 'echo runs; while [ -d "$PWD" -a ! -e go ]; do sleep 0.1; done'`
	const denied = `could not stop PID \d+ \("sh"\): operation not permitted`
	left := s.supervise("kvorum lock NAME-left --ttl 60 -- sh -c", asOther+"; true")
	command := s.supervise("kvorum lock NAME-command --ttl 60 -- sh -c", "exec "+asOther)
	killed := s.supervise("kvorum lock NAME-killed --ttl 60 -- sh -c", "exec "+asOther)
	for _, p := range []program{left, command, killed} {
		p.prints("^runs$")
	}
	_ = killed.Process.Kill()
	killed.prints("^kvorum-guard: " + denied)
	s.run("kvorum del --prefix other-")
	left.prints("^Error: the lock was lost, .*: " + denied)
	command.prints("^Warning: " + denied + ".* Waiting for the command")
	s.touch("go")
	left.ends(1, "alongside the next holder")
	command.ends(1, "^Error: the lock was lost, .*: "+denied)
}

func TestSupervision_DaemonOutlivesSyncWithReports(t *testing.T) {
	testenv.Full(t)
	member, _ := start(t)
	s := scene{member, "daemon", sharedDir(t), process.Binary(t), situations["init"]}
	s.run("kvorum put /daemon/a 1")
	p := s.supervise("kvorum sync /NAME/ out.json --report --exec", `setsid sh -c 'echo started; `+untilGo+`; echo survived' &`)
	p.skipsTo("^started$")
	_ = p.Process.Signal(syscall.SIGTERM)
	wait.For(t, "sync to exit", func() bool {
		_, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.Process.Pid))
		return err != nil
	})
	s.touch("go")
	p.skipsTo("^survived$")
}

func TestFinishWait_DelaysOnlySIGTERM(t *testing.T) {
	testenv.Full(t)
	member, _ := start(t)
	s := scene{member, "finish", sharedDir(t), process.Binary(t), situations["init"]}
	s.send("POST queues/finish", "first", 201, "")
	s.send("POST queues/finish", "second", 201, "")
	const script = "echo runs; " + untilGo + "; echo finished"
	lock := s.supervise("kvorum lock a --ttl 60 --finish-wait forever -- sh -c", script)
	work := s.supervise("kvorum work NAME --ttl 60 --finish-wait 10m -- sh -c", script)
	etcdctl := s.supervise("etcdctl lock b --ttl 60 -- sh -c", script)
	interrupted := s.supervise("kvorum lock c --ttl 60 --finish-wait forever -- sh -c", "echo runs; exec sleep 600")
	late := s.supervise("kvorum lock d --ttl 60 --finish-wait 300ms -- sh -c", script)
	for _, p := range []program{lock, work, etcdctl, interrupted, late} {
		p.prints("^runs$")
		_ = p.Process.Signal(syscall.SIGTERM)
	}
	late.ends(255, "^Error: signal: terminated\n$")
	_ = interrupted.Process.Signal(syscall.SIGINT)
	interrupted.ends(255, "^Error: signal: interrupt\n$")
	s.expect("POST locks/a", 409, "")
	s.touch("go")
	for _, p := range []program{lock, work, etcdctl} {
		p.ends(0, "^finished\n$")
	}
	s.expect("POST locks/a", 200, "")
	s.expect("GET queues/finish", 200, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
}

func TestMinHold_RunsAShortJobOnce(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	const cron = "kvorum lock job --ttl 60 --wait 0 --min-hold "
	first := s.start(cron+"1h -- sh -c", "echo runs; exit 3")
	first.prints("^runs$")
	first.hasOnlyGuards()
	s.start(cron+"1h echo again").ends(75, "is held by")
	_ = first.Process.Signal(syscall.SIGTERM)
	first.ends(3, "exit status 3")

	s.start(cron+"1h /no/such/program").ends(1, "no such file")
	s.start(cron+"200ms echo short").ends(0, "^short\n$")
	s.start(cron+"1h").ends(128, "require a command")
	lost := s.start(cron + "1h echo runs")
	lost.prints("^runs$")
	lost.hasOnlyGuards()
	s.run("kvorum del --prefix job/")
	lost.ends(1, "the lock was lost")
}
