package world

import (
	"context"
	"slices"
	"strings"
	"time"
)

// An action is something that happens to a deployment.
type action struct {
	name    string
	targets []string // a step names one of them
	do      func(w *world, target string, length time.Duration)

	harmless bool // the guarantees of recovery hold even while it is in progress
	manual   bool // it is generated only if the flag -actions names it
	long     bool // it takes minutes, so it is manual in runs of less than ten

	fits func(schedule) bool // whether it is possible in a setup; nil: in all

	meetsRollout bool // the generator often starts a good release shortly before it
}

const (
	breakForGood = "break-for-good"
	cloneName    = "clone"
)

// Half of all faults strike a member.
var anyMachine = slices.Concat(memberNames, memberNames, programNames, agentNames[:1], []string{proxyName, operatorName})

func hasPasswords(s schedule) bool { return s.has(withPasswords) }
func hasFleet(s schedule) bool     { return s.has(withFleet) }
func hasPrograms(s schedule) bool  { return !s.has(withFleet) }

var actions = []action{
	{name: "kill", targets: anyMachine, do: fault(injections["kill"])},
	{name: "stop", targets: anyMachine, do: fault(injections["stop"])},
	{name: "freeze", targets: anyMachine, do: fault((*machine).Freeze)},
	{name: "cut-off", targets: anyMachine, do: fault((*machine).CutOff)},
	{name: "isolate", targets: memberNames, do: fault(isolate)},
	{name: "separate", targets: memberNames, do: fault(separate)},
	{name: "hang", targets: anyMachine, do: func(w *world, target string, _ time.Duration) { w.machines[target].Hang() }},
	{name: "stall", targets: slices.Concat(programNames, agentNames), do: fault(stall)},
	{name: "restart-loop", targets: anyMachine, do: restartLoop},
	{name: "kill-all", do: killAll},
	{name: "lose-disk", targets: memberNames, do: loseDisk},
	{name: "damage", targets: []string{"wal m1", "wal m2", "table m1", "table m3"}, do: damage},
	{name: "lose-all-disks", do: loseAllDisks, fits: hasFleet}, // G1 to G6 exclude it
	{name: breakForGood, targets: []string{"kill m1", "kill m2", "freeze m1", "freeze m3", "cut-off m1", "isolate m1", "isolate m2"}, do: breakMember},

	{name: "release", targets: []string{goodRelease, goodRelease, invalidRelease, sickRelease, flappingRelease, hangingRelease, crashingRelease}, do: release, harmless: true},
	{name: "roll-back", targets: []string{"1", "2", "3"}, do: command(shopUser, "release rollback "+folderPrefix+" %s"), harmless: true},
	{name: "apply-and-wait", do: applyAndWait, harmless: true},
	{name: "override", do: override, harmless: true, meetsRollout: true},
	{name: "retried-release", targets: []string{fatalRelease, fatalRelease, hangingRelease, crashingRelease}, do: retryRelease},
	{name: "subfolder-release", do: releaseSubfolder, harmless: true},
	{name: "clone", targets: programNames, do: clone, harmless: true, meetsRollout: true},
	{name: "abort", do: abort, harmless: true},
	{name: "routine", targets: routineNames, do: runRoutine, harmless: true},
	{name: "script", targets: scriptTargets(), do: runScript, harmless: true, fits: hasPrograms},
	{name: "compact", do: compact, harmless: true},
	{name: "careless", do: (*world).runCareless, harmless: true, fits: hasPasswords},
	{name: "quota", targets: []string{"/shop/", "/kvorum/releases//shop/", "/kvorum/reports//shop/"}, do: exhaustQuota},
	{name: "move-leader", targets: memberNames, do: command(rootUser, "move-leader %s")},
	{name: "replace", targets: memberNames, do: replaceMember},
	{name: "restore", targets: []string{"bumped", "unbumped", "archive", "recover"}, do: restoreBackup, meetsRollout: true},
	{name: "password", targets: []string{"same", "new"}, do: setPassword, fits: hasPasswords},
	{name: "cutover", targets: []string{"orderly", "forced"}, do: cutOver, meetsRollout: true, long: true},

	{name: seriesAction, targets: []string{"3"}, do: releaseSeries, manual: true},
}

func actionNamed(name string) action {
	i := slices.IndexFunc(actions, func(a action) bool { return a.name == name })
	if i < 0 {
		panic("there is no action " + name)
	}
	return actions[i]
}

// injections are the faults that other actions combine, by the names of their own actions.
var injections = map[string]func(*machine) (end func()){
	"kill":   func(m *machine) func() { return m.stop((*process).kill) },
	"stop":   func(m *machine) func() { return m.stop((*process).terminate) },
	"freeze": (*machine).Freeze, "cut-off": (*machine).CutOff, "isolate": isolate,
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

// breakMember injects a fault that lasts until the run ends. The target is "FAULT MEMBER".
func breakMember(w *world, target string, _ time.Duration) {
	for range recoveryTime / time.Second {
		if w.reduced.CompareAndSwap(false, true) {
			kind, name, _ := strings.Cut(target, " ")
			m := w.machines[name]
			m.lost.Store(true)
			context.AfterFunc(w.ctx, injections[kind](m))
			return
		}
		time.Sleep(time.Second)
	}
	w.logf("skipped: the cluster has no member to spare")
}

func release(w *world, kind string, length time.Duration) { w.rollOut(w.newName(kind), length) }

// exhaustQuota gives a prefix of the shop a quota that it has already exceeded.
func exhaustQuota(w *world, prefix string, length time.Duration) {
	w.insist("", "quota set %s --bytes 1", prefix)
	time.Sleep(length)
	for { // a restore brings the small quota back if its backup is older than the increase
		era := w.era.Load()
		w.insist("", "quota set %s --bytes 1GiB", prefix)
		if w.outlasts(era) {
			return
		}
		time.Sleep(time.Second)
	}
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

// setPassword sets the shop's password. After a new one, the team restarts its processes.
func setPassword(w *world, target string, length time.Duration) {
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
