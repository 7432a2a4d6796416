package world

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/server/restore"
)

// An action is something that happens to a deployment.
type action struct {
	name    string
	targets []string // a step names one of them
	do      func(w *world, target string, length time.Duration)

	harmless bool // the guarantees of recovery hold even while it is in progress
	unkept   bool // it is known to break a guarantee, which the manual therefore excludes; see the flag -unkept
}

const (
	breakForGood = "break-for-good"
	cloneName    = "clone"
)

// Half of all faults strike a member.
var anyMachine = slices.Concat(memberNames, memberNames, programNames, agentNames[:1], []string{proxyName, operatorName})

var actions = []action{
	{name: "kill", targets: anyMachine, do: fault(func(m *machine) func() { return m.stop((*process).kill) })},
	{name: "stop", targets: anyMachine, do: fault(func(m *machine) func() { return m.stop((*process).terminate) })},
	{name: "freeze", targets: anyMachine, do: fault((*machine).Freeze)},
	{name: "cut-off", targets: anyMachine, do: fault((*machine).CutOff)},
	{name: "isolate", targets: memberNames, do: fault(isolate)},
	{name: "separate", targets: memberNames, do: fault(separate)},
	{name: "hang", targets: anyMachine, do: func(w *world, target string, _ time.Duration) { w.machines[target].Hang() }},
	{name: "stall", targets: slices.Concat(programNames, agentNames), do: fault(stall)},
	{name: "restart-loop", targets: anyMachine, do: restartLoop},
	{name: "kill-all", do: killAll},
	{name: "lose-disk", targets: memberNames, do: loseDisk},
	{name: breakForGood, targets: []string{"kill m1", "kill m2", "freeze m1", "freeze m3", "cut-off m1", "isolate m1", "isolate m2"}, do: breakMember},

	{name: "release", targets: []string{goodRelease, goodRelease, invalidRelease, sickRelease, hangingRelease}, do: release, harmless: true},
	{name: "roll-back", targets: []string{"1", "2", "3"}, do: command(shopUser, "release rollback "+folderPrefix+" %s"), harmless: true},
	{name: "override", do: override, harmless: true},
	{name: "abort", targets: []string{folderPrefix}, do: command(shopUser, "release abort %s"), harmless: true},
	{name: "inspect", targets: []string{"status", "doctor", "machines", "locks", "queues", "services", "defrag"}, do: command(rootUser, "%s"), harmless: true},
	{name: "compact", do: compact, harmless: true},
	{name: "careless", do: (*world).runCareless, harmless: true},
	{name: "quota", targets: []string{"/shop/", "/kvorum/releases//shop/", "/kvorum/reports//shop/"}, do: exhaustQuota},
	{name: "replace", targets: memberNames, do: replaceMember},
	{name: "restore", do: restoreBackup},
	{name: "password", targets: []string{"same", "new"}, do: setPassword},

	{name: "subtle-release", targets: []string{crashingRelease}, do: release, harmless: true, unkept: true},
	{name: "retried-release", do: retryRelease, unkept: true},
	{name: "clone", targets: programNames, do: clone, harmless: true, unkept: true},
	{name: "lose-all-disks", do: loseAllDisks, unkept: true},
}

func actionNamed(name string) action {
	i := slices.IndexFunc(actions, func(a action) bool { return a.name == name })
	if i < 0 {
		panic("there is no action " + name)
	}
	return actions[i]
}

// fault returns an action that injects a fault into its target for the length of the step.
func fault(inject func(*machine) (end func())) func(*world, string, time.Duration) {
	return func(w *world, target string, length time.Duration) {
		defer inject(w.machines[target])()
		time.Sleep(length)
	}
}

// command returns an action that runs a command with its target.
func command(user, format string) func(*world, string, time.Duration) {
	return func(w *world, target string, _ time.Duration) { w.operate(user, "", format, target) }
}

// onMembers injects a fault into each member.
func (w *world) onMembers(inject func(*machine) (end func())) (end func()) {
	var ends []func()
	for _, name := range memberNames {
		ends = append(ends, inject(w.machines[name]))
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// isolate separates a member from the other members, but not from clients.
func isolate(m *machine) (end func()) {
	return m.w.onMembers(func(other *machine) func() { return m.Separate(other.Host) })
}

// separate separates a member from one other member.
func separate(m *machine) (end func()) {
	next := memberNames[(slices.Index(memberNames, m.name)+1)%len(memberNames)]
	return m.Separate(m.w.machines[next].Host)
}

func stall(m *machine) (end func()) {
	m.stalls.Add(1)
	return func() { m.stalls.Add(-1) }
}

// restartLoop kills each new process, at a different point of its start.
func restartLoop(w *world, target string, length time.Duration) {
	for end, life := time.Now().Add(min(length, time.Minute)), time.Millisecond; time.Now().Before(end); life *= 3 {
		w.machines[target].stop((*process).kill)()
		time.Sleep(restartDelay + life%(5*time.Second))
	}
}

func killAll(w *world, _ string, length time.Duration) {
	defer w.onMembers(func(m *machine) func() { return m.stop((*process).kill) })()
	time.Sleep(length)
}

func loseDisk(w *world, target string, length time.Duration) {
	w.withSpareMember(func() { fault((*machine).erase)(w, target, length) })
}

// breakMember injects a fault that lasts until the run ends. The target is "FAULT MEMBER".
func breakMember(w *world, target string, _ time.Duration) {
	for range recoveryTime / time.Second {
		if w.reduced.CompareAndSwap(false, true) {
			kind, name, _ := strings.Cut(target, " ")
			m := w.machines[name]
			m.lost.Store(true)
			context.AfterFunc(w.ctx, map[string]func(*machine) func(){
				"kill": func(m *machine) func() { return m.stop((*process).kill) }, "isolate": isolate,
				"freeze": (*machine).Freeze, "cut-off": (*machine).CutOff,
			}[kind](m))
			return
		}
		time.Sleep(time.Second)
	}
	w.logf("skipped: the cluster has no member to spare")
}

func release(w *world, kind string, length time.Duration) { w.rollOut(w.newName(kind), length) }

func compact(w *world, _ string, _ time.Duration) {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	if r, err := w.observer.Get(ctx, keysPrefix); err == nil {
		w.operate(rootUser, "", "compaction %d", r.Header.Revision)
	}
}

// exhaustQuota gives a prefix of the shop a quota that it has already exceeded.
func exhaustQuota(w *world, prefix string, length time.Duration) {
	w.insist("", "quota set %s --bytes 1", prefix)
	time.Sleep(length)
	w.insist("", "quota set %s --bytes 1GiB", prefix)
}

// replaceMember removes a member as docs/members.md describes, and lets its machine join again.
func replaceMember(w *world, target string, _ time.Duration) {
	w.withSpareMember(func() {
		m := w.machines[target]
		defer m.stop((*process).terminate)()
		<-m.current.Load().exited
		w.operate(rootUser, "", "member remove %s", target)
		m.erase()()
	})
}

// restoreBackup saves a snapshot, and later replaces the cluster with it, as docs/backup.md describes.
func restoreBackup(w *world, _ string, length time.Duration) {
	w.withSpareMember(func() {
		file, first := filepath.Join(w.dir, "backup.db"), w.machines[memberNames[0]]
		w.era.Add(1)
		defer w.era.Add(1)
		if _, err := w.operate(rootUser, "", "snapshot save %s", file); err != nil {
			return
		}
		time.Sleep(length)
		defer w.onMembers((*machine).erase)()
		seeds, err := config.ParseInitialCluster(first.name + "=" + first.url(peerPort))
		must(err)
		must(restore.Run(w.ctx, restore.Options{
			Snapshot: file, DataDir: first.dataDir(), Name: first.name, InitialCluster: seeds,
			PeerURLs: config.URLs{{Scheme: "http", Host: first.address(peerPort)}}, BumpRevision: 1e9, Progress: func(string, int64, int64) {},
		}))
		must(os.Remove(file))
	})
}

// setPassword sets the shop's password. After a new one, the team restarts its processes.
func setPassword(w *world, target string, length time.Duration) {
	if !w.has(withPasswords) {
		return
	}
	w.withSpareMember(func() { // a restore would bring the old password back
		if target == "new" {
			w.password.Add(1)
		}
		w.insist(w.passwordOf(shopUser)+"\n", "user passwd %s --interactive=false", shopUser)
		if target == "new" {
			time.Sleep(length)
			w.restartServices()
		}
	})
}

func (w *world) restartServices() {
	for name := range w.services() {
		w.machines[name].stop((*process).terminate)()
	}
}

// retryRelease is a pipeline that applies a bad release again after it has failed.
func retryRelease(w *world, _ string, length time.Duration) {
	version := w.newName(fatalRelease)
	for range 2 {
		w.rollOut(version, length)
		time.Sleep(5 * time.Second)
	}
	w.restartServices()
}

// override edits the key that releases change. That must take effect even during a rollout.
func override(w *world, _ string, _ time.Duration) {
	var earlier []any
	w.releases.candidates.Range(func(version, _ any) bool {
		earlier = append(earlier, version)
		return true
	})
	if _, err := w.operate(shopUser, "", "put %sversion %s", folderPrefix, w.newName(goodRelease)); err == nil {
		for _, version := range earlier {
			w.releases.candidates.Delete(version)
		}
	}
}

// clone runs a copy of a program's machine, which reports under the same name.
func clone(w *world, target string, length time.Duration) {
	_ = w.machines[cloneName].start().run(func(process *process) error {
		p := &program{process: process, client: process.connect(w.endpoints(), shopUser)}
		defer p.client.Close()
		ctx, cancel := context.WithTimeout(p.ctx, length)
		defer cancel()
		return p.followAs(target)(ctx)
	})
}

// loseAllDisks lets the members start a new cluster, which the operator sets up after a while.
func loseAllDisks(w *world, _ string, length time.Duration) {
	w.withSpareMember(func() {
		w.era.Add(1)
		resume := w.onMembers((*machine).erase)
		w.era.Add(1)
		resume()
		time.Sleep(length)
		w.await(progress, time.Hour, w.checkMembers)
		w.provision()
		w.restartServices()
	})
}
