//go:build process

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// failoverScripts run concurrently while the first endpoint has failed. "says TEXT COMMAND" expects a text that only a
// member can have sent, whatever the exit code is.
var failoverScripts = []string{
	`kvorum put /c/a 1; kvorum put /c/a 2; kvorum get /c/a; kvorum history /c/a; kvorum events /c/; kvorum diff /c/ --from 2
	kvorum restore-prefix /c/ --at 2 --yes; kvorum del /c/a; printf '\nput t 1\n\n\n' | kvorum txn; kvorum compaction 1`,
	`kvorum mk /d/a 1; kvorum ls /d; kvorum tree /d; kvorum rm /d/a`,
	`echo 'a: 1' | kvorum apply - /f/; kvorum export /f/; kvorum cp /f/ /g/; kvorum mv /g/ /h/
	kvorum sync /f/ f --once; kvorum machines`,
	`for n in 1 2; do echo "a: $n" | kvorum apply - /r/ --message m; done; kvorum release list /r/; kvorum release show /r/ 1
	kvorum release diff /r/ 1 2; kvorum release rollback /r/ 1; says 'no rollout' kvorum release abort /r/
	says 'no rollout' kvorum release approve /r/; kvorum release stages /r/ 1`,
	`id=$(kvorum lease grant 600 | cut -d' ' -f2); kvorum lease list; kvorum lease timetolive $id
	kvorum lease keep-alive --once $id; kvorum lease revoke $id`,
	`kvorum register web 127.0.0.1:1 --id n --no-check -- sh -c 'until kvorum drain web/n; do sleep 0.1; done'; kvorum services
	kvorum lock l true; kvorum elect e me -- true; kvorum locks`,
	`kvorum enqueue q x; kvorum queues; kvorum queues show q; kvorum queues cat q 1; kvorum work q --drain -- true`,
	`kvorum enqueue r x; kvorum queues claims r; kvorum queues dead r; kvorum queues retry r all; kvorum queues discard r all
	kvorum queues waiting r; kvorum queues delayed r; kvorum queues cancel r 1; kvorum queues delete r`,
	`kvorum user add u:p; kvorum role add r; kvorum role grant-permission r read k; kvorum user grant-role u r
	kvorum auth can u read k; kvorum user get u; kvorum user list; kvorum role get r; kvorum role list
	echo q | kvorum user passwd u --interactive=false; kvorum user suspend u; kvorum user resume u
	kvorum user revoke-role u r; kvorum role revoke-permission r k; kvorum role delete r; kvorum user delete u`,
	`kvorum quota set /q/ --keys 9; kvorum quota list; kvorum quota delete /q/; kvorum cert revoked; kvorum cert list
	kvorum cert revoke 5B1F09C2D47E`,
	`kvorum alarm list; kvorum alarm disarm; kvorum member list; says etcdserver: kvorum member remove 1234
	says etcdserver: kvorum member promote 1234; says etcdserver: kvorum member update 1234 --peer-urls http://127.0.0.1:1
	says etcdserver: kvorum member add m --peer-urls $PEER; says etcdserver: kvorum move-leader 1234`,
	`says etcdserver: kvorum downgrade validate 1.0; says etcdserver: kvorum downgrade enable 1.0
	kvorum downgrade cancel; says kvorum: kvorum follow promote`,
	`kvorum backup now b; kvorum backup list b; kvorum backup verify b; kvorum backup download b.db b`,
	`for kind in get lease mixed put range txn watch; do kvorum bench $kind --total 1; done`,
	`says leader kvorum status; kvorum top`,
	// The first verdict may precede the timeouts of the connections to the failed member, or fall between them.
	`says 'Healthy\|m1 and m[23] are not connected\|not respond' kvorum doctor
	until says 'not respond' kvorum doctor; do sleep 0.1; done`,
}

// lastFailoverScript would disturb the others.
const lastFailoverScript = `kvorum auth status; kvorum auth rotate; kvorum auth disable; kvorum auth enable`

// withoutFailover lists the other commands by the reason for which no script runs them.
var withoutFailover = map[string][]string{
	"use no cluster, or the local member": {
		"dev", "server", "witness", "config", "join-token", "reset-root-password", "restore", "recover", "rejoin", "import",
		"cert authority", "cert client", "cert rotate", "snapshot restore", "snapshot status", "hashkv",
		"rollback-to-etcd", "completion", "options", "version", "man", "help",
	},
	"ask about the failed member":        {"endpoint", "defrag", "scrub", "support-bundle", "snapshot save", "check datascale"},
	"run in TestFailover_MovesWatches":   {"watch", "proxy", "make-mirror"},
	"forwards connections, not requests": {"gateway"},
	"runs for a minute":                  {"check perf"},
	"runs in a loop of a script":         {"bench"},
}

func TestFailover_CoversEachCommand(t *testing.T) {
	scripts := strings.NewReplacer(";", " ", "\n", " ").Replace(strings.Join(failoverScripts, ";") + ";" + lastFailoverScript + ";")
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, names := range withoutFailover {
			if slices.Contains(names, strings.TrimPrefix(cmd.CommandPath(), "kvorum ")) {
				return
			}
		}
		if !cmd.Hidden && !strings.Contains(scripts, cmd.CommandPath()+" ") && !cmd.HasSubCommands() {
			t.Errorf("add %q to failoverScripts", cmd.CommandPath())
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newRoot())
}

// failoverSite runs scripts as root against three members.
type failoverSite struct {
	t       *testing.T
	members []*process.Server
	list    []*pb.Member
	dir     string
	env     []string
}

func newFailoverSite(t *testing.T) *failoverSite {
	// The tests of other packages start commands that join and leave the process group of "go test". If that orphans
	// the group, the kernel continues its stopped processes. So the members must belong to another group.
	if syscall.Getpgrp() != os.Getpid() {
		if err := syscall.Setpgid(0, 0); err != nil {
			t.Fatal(err)
		}
	}
	s := &failoverSite{t: t, dir: t.TempDir()}
	// The long election timeout keeps an overloaded machine from disturbing the majority.
	flags := []string{"--bcrypt-cost=4", "--enable-v2=true", "--console=on", "--election-timeout=3000"}
	s.members = process.StartCluster(t, 3, process.Options{Flags: flags, Relayed: true})
	list, err := pb.NewClusterClient(s.members[0].Dial(t)).MemberList(t.Context(), &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		t.Fatal(err)
	}
	s.list = list.Members
	if err := os.Symlink(process.Binary(t), filepath.Join(s.dir, "kvorum")); err != nil {
		t.Fatal(err)
	}
	var urls []string
	for _, m := range s.members {
		urls = append(urls, m.ClientURL())
		t.Cleanup(m.Kill)
	}
	s.env = append(os.Environ(), "PATH="+s.dir+":"+os.Getenv("PATH"), "PEER="+s.members[1].PeerURL(),
		"KVORUM_ENDPOINTS="+strings.Join(urls, ","), "KVORUM_DIAL_TIMEOUT=5s", "KVORUM_COMMAND_TIMEOUT=10s")
	s.run("kvorum put first 1; kvorum user add root:pw; kvorum auth enable")
	s.env = append(s.env, "KVORUM_USER=root:pw")
	return s
}

func (s *failoverSite) command(ctx context.Context, script string) *exec.Cmd {
	const says = `says() { text=$1; shift; out=$("$@" 2>&1) || true; echo "$out" | grep -q "$text"; }; `
	cmd := exec.CommandContext(ctx, "sh", "-exc", says+script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
	return cmd
}

func (s *failoverSite) run(script string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	if out, err := s.command(ctx, script).CombinedOutput(); err != nil {
		s.t.Errorf("%v:\n%s", err, out[max(0, len(out)-1000):])
	}
}

// freeze suspends a member, and waits until the others have a leader.
func (s *failoverSite) freeze(m *process.Server) {
	_ = syscall.Kill(m.PID(), syscall.SIGSTOP)
	s.run("until kvorum get first; do sleep 0.1; done")
}

func TestFailover_CommandsSkipAFailedFirstEndpoint(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for _, c := range []struct {
		name, advice string
		fail         func(*failoverSite)
	}{
		{"frozen", "Start it again", func(s *failoverSite) { s.freeze(s.members[0]) }},
		{"killed", "Start it again", func(s *failoverSite) { s.members[0].Kill() }},
		{"cut off", "It is running", func(s *failoverSite) { s.members[0].CutOff(s.list) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newFailoverSite(t)
			c.fail(s)
			s.run("until kvorum get first; do sleep 0.1; done")
			var running sync.WaitGroup
			for _, script := range failoverScripts {
				running.Go(func() { s.run(script) })
			}
			running.Wait()
			diagnosis := "says 'm1 is down' kvorum status; says 'm1 is down' kvorum doctor; echo $out | grep '" + c.advice + "'"
			s.run(diagnosis)
			s.run(lastFailoverScript)
			s.run("kvorum auth disable; unset KVORUM_USER; " + diagnosis)
		})
	}
}

// Each member is frozen in turn, so each program loses the one that it uses. Keepalives are too slow to help.
func TestFailover_MovesWatches(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s, proxy := newFailoverSite(t), port.Free(t)
	s.env = append(s.env, "KVORUM_KEEPALIVE_TIME=1h")
	start := func(script string) *launch.Child { return launch.Start(t, s.command(t.Context(), script)) }
	start("exec env -u KVORUM_USER kvorum proxy --endpoints $KVORUM_ENDPOINTS --listen-addr " + proxy)
	s.run("kvorum put /w/a 0")
	mirror := process.Start(t, process.Options{}).ClientURL()
	start("exec kvorum make-mirror --prefix /w/ " + mirror)
	programs := map[string]*launch.Child{
		"watch":  start("exec kvorum watch /w/a --rev 1"),
		"proxy":  start("exec env KVORUM_ENDPOINTS=" + proxy + " kvorum watch /w/a --rev 1"),
		"mirror": start("exec env KVORUM_ENDPOINTS=" + mirror + " kvorum watch /w/a --rev 1"),
		"sync":   start("exec kvorum sync /w/ w --exec 'cat w/a'"),
		"work":   start("exec kvorum work q -- cat"),
	}
	var values []string
	publish := func() {
		value := fmt.Sprint("value-", len(values))
		values = append(values, value)
		s.run("kvorum put /w/a " + value + "; kvorum enqueue q " + value)
		for name, p := range programs {
			wait.For(t, name+" to receive "+value, func() bool { return strings.Contains(p.Log.String(), value) })
		}
	}
	publish()
	for _, m := range s.members {
		began := time.Now()
		s.freeze(m)
		publish()
		t.Logf("all programs have the change %v after %s was frozen", time.Since(began), m.Name)
		_ = syscall.Kill(m.PID(), syscall.SIGCONT)
		s.run("until KVORUM_ENDPOINTS=" + m.ClientURL() + " kvorum get first; do sleep 0.1; done")
	}
	for _, value := range values {
		if n := strings.Count(programs["watch"].Log.String()+programs["proxy"].Log.String(), value); n != 2 {
			t.Errorf("two watches have printed %s %d times", value, n)
		}
	}
}
