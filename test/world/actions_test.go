//go:build process

package world

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// An action is something that happens to a deployment. It has either inject or do.
type action struct {
	name    string
	targets []string // a step names one of them; words in it may be roles

	inject injection // a fault of one machine, which excuses only that machine and the clients behind it
	do     func(w *world, target string, length time.Duration)
	harm   harm // of do

	// evidence names what must succeed during do, usually a command, if the step is to count as effective.
	evidence string

	fits    func(schedule) bool // whether it is possible in a setup; nil: in all
	uses    []string            // the workloads that it needs
	spare   bool                // it needs the spare member; see takeSpareMember
	rollout int                 // the percentage of its generated steps that take place during a rollout
	calm    time.Duration       // if it is alone in its burst, it waits for this time without a fault, since its checks need that

	brief  bool // if it is alone in its burst, clients must get over it within seconds; see startProbes
	manual bool // it is generated only if the flag -actions names it
	long   bool // it takes minutes, so only long runs have it

	planned bool // only planned runs have it; see plannedWork
}

// An injection begins a fault.
type injection func(*machine) (end func())

// harm says whom an action excuses from the guarantees of recovery while it is in progress.
type harm int

const (
	outage   harm = iota // everybody
	upset                // nobody, but single requests may fail
	harmless             // nobody, and it does not count as a fault
)

const (
	breakForGood  = "break-for-good"
	killAllAction = "kill-all"
	cloneName     = "clone"
)

// Half of all faults strike a member.
var (
	anyMember  = []string{leaderRole, leaderRole, followerRole, followerRole, memberNames[0]}
	anyMachine = slices.Concat(anyMember, anyMember, programNames, agentNames[:1],
		[]string{holderRole, workerRole, canaryRole, previousRole, previousRole, proxyName, operatorName})
)

func hasPasswords(s schedule) bool     { return s.has(withPasswords) }
func hasFleet(s schedule) bool         { return s.has(withFleet) }
func hasPrograms(s schedule) bool      { return !s.has(withFleet) }
func hasFormerAddress(s schedule) bool { return s.has(withFormerAddress) }

// allowsCutover excludes the setups with addresses that a cutover does not redirect.
func allowsCutover(s schedule) bool { return !s.has(withTLS) && !s.has(withFormerAddress) }

var folderOnly = []string{folderWorkload}

var actions = []action{
	{name: "kill", targets: anyMachine, inject: injections["kill"], brief: true, calm: settleTime},
	{name: "stop", targets: anyMachine, inject: injections["stop"], brief: true, calm: settleTime},
	{name: "freeze", targets: anyMachine, inject: injections["freeze"], brief: true, calm: settleTime},
	{name: "cut-off", targets: anyMachine, inject: injections["cut-off"], brief: true, calm: settleTime},
	{name: "isolate", targets: anyMember, inject: isolate, brief: true, calm: settleTime},
	{name: "separate", targets: anyMember, inject: separate},
	{name: "stall", targets: slices.Concat(programNames[2:], agentNames, []string{holderRole, workerRole, canaryRole}), inject: stall},
	{name: "restart-loop", targets: anyMachine, inject: restartLoop},
	{name: "slow-network", targets: anyMachine, inject: slowNetwork},
	{name: "slow-apply", targets: anyMember, inject: slowApply},
	{name: "overload", targets: anyMember, inject: overload},
	{name: "reset", targets: anyMachine, inject: resetConnections},
	{name: "failing-calls", targets: append([]string{holderRole, holderRole}, programNames...), inject: failCalls},
	{name: "failing-reloads", targets: slices.Concat(programNames[:1], agentNames), inject: failReloads, uses: folderOnly},
	{name: "hang", targets: anyMachine, do: func(w *world, target string, _ time.Duration) { w.machines[target].Hang() }, harm: upset},
	{name: killAllAction, do: killAll},
	{name: "lose-disk", targets: anyMember, do: loseDisk, harm: upset, spare: true},
	{name: "damage", targets: combine([]string{"wal", "table"}, anyMember), do: damage, harm: upset, spare: true, evidence: "damage"},
	{name: "lose-all-disks", do: loseAllDisks, spare: true, fits: hasFleet}, // G1 to G6 exclude it
	{name: breakForGood, targets: finalTargets, do: breakMachine, harm: upset, evidence: breakForGood},
	{name: "slow-reader", targets: []string{leaderRole, followerRole, proxyName}, do: readSlowly, harm: harmless, evidence: "slow-reader"},
	{name: "foreign-cluster", targets: []string{"alone", "outage"}, do: runForeignCluster, harm: harmless, fits: hasFormerAddress, evidence: "foreign-cluster"},

	{name: "release", targets: []string{goodRelease, goodRelease, goodRelease, invalidRelease, sickRelease, flappingRelease, hangingRelease, crashingRelease, panickingRelease, exitingRelease}, do: release, harm: harmless, uses: folderOnly},
	{name: "picky-release", do: releasePicky, harm: harmless, uses: folderOnly, calm: recoveryTime, evidence: "picky-release"},
	{name: "roll-back", targets: []string{"1", "2", "3"}, do: rollBack, harm: harmless, uses: folderOnly, evidence: "release rollback"},
	{name: "apply-and-wait", do: applyAndWait, harm: harmless, uses: folderOnly, evidence: "apply"},
	{name: "override", do: override, harm: harmless, uses: folderOnly, rollout: 80, calm: recoveryTime, evidence: "put"},
	{name: "retried-release", targets: []string{fatalRelease, fatalRelease, invalidRelease, hangingRelease, crashingRelease, panickingRelease, exitingRelease}, do: retryRelease, harm: upset, uses: folderOnly},
	{name: "subfolder-release", do: releaseSubfolder, harm: harmless, evidence: "apply"},
	{name: "clone", targets: append([]string{canaryRole}, programNames...), do: clone, harm: harmless, uses: folderOnly, rollout: 50, calm: recentTime},
	{name: "abort", do: abort, harm: harmless, uses: folderOnly, rollout: 100, evidence: "release abort"},
	{name: "routine", targets: routineNames, do: runRoutine, harm: harmless, evidence: "routine"},
	{name: "script", targets: scriptTargets(), do: runScript, harm: harmless, fits: hasPrograms, uses: []string{keysWorkload, jobsWorkload}},
	{name: "renewers", targets: []string{"late", "irregular", "serial"}, do: runRenewers, harm: harmless, calm: settleTime},
	{name: "compact", do: compact, harm: harmless, evidence: "compaction"},
	{name: "careless", do: (*world).runCareless, harm: harmless, fits: hasPasswords},
	{name: "quota", targets: []string{"/shop/", "/kvorum/releases//shop/", "/kvorum/reports//shop/"}, do: exhaustQuota},
	{name: "move-leader", targets: []string{followerRole}, do: command(rootUser, "move-leader %s"), harm: upset, evidence: "move-leader"},
	{name: "replace", targets: anyMember, do: replaceMember, harm: upset, spare: true, evidence: "member remove"},
	{name: "restore", targets: []string{"bumped", "unbumped", "archive", "recover"}, do: restoreBackup, spare: true, rollout: 50, evidence: "restore"},
	{name: "password", targets: []string{"same", "new"}, do: setPassword, spare: true, fits: hasPasswords}, // a restore would undo it
	{name: "cutover", targets: []string{"orderly", "forced"}, do: cutOver, spare: true, fits: allowsCutover, rollout: 50, calm: recoveryTime, long: true},

	{name: "restart", targets: anyMember, do: restart, planned: true},
	{name: "rolling-restart", do: restartAll, planned: true},
	{name: "grow-and-shrink", targets: []string{"follows", "leads"}, do: growAndShrink, planned: true, evidence: "member remove"},
	{name: "back-up", do: backUp, planned: true, evidence: "snapshot"},
	{name: "compact-recorded", do: func(w *world, _ string, _ time.Duration) { w.compactRecorded() }, planned: true, evidence: "compaction"},
	{name: "pod", do: runPod, planned: true},
	{name: "restart-program", targets: programNames, do: restartProgram, planned: true},
	{name: "planned-cutover", do: cutOverInOrder, planned: true, fits: allowsPlannedCutover},

	{name: seriesAction, targets: []string{"3"}, do: releaseSeries, manual: true},
}

// finalTargets are the faults that may last for good. Half of them strike a member.
var finalTargets = slices.Concat(
	combine([]string{"kill", "freeze", "cut-off", "isolate", "isolate"}, anyMember),
	combine([]string{"kill", "freeze", "cut-off"}, slices.Concat(programNames, agentNames[:1], []string{holderRole, canaryRole, proxyName, balancerName})),
)

// combine returns each first word followed by each second one.
func combine(firsts, seconds []string) (targets []string) {
	for _, first := range firsts {
		for _, second := range seconds {
			targets = append(targets, first+" "+second)
		}
	}
	return targets
}

func actionNamed(name string) action {
	i := slices.IndexFunc(actions, func(a action) bool { return a.name == name })
	if i < 0 {
		panic("there is no action " + name)
	}
	return actions[i]
}

func (a action) needsSpare(target string) bool {
	return a.spare || a.name == breakForGood && namesMember(target)
}

// degrades reports whether the action is a fault during which workers may keep taking jobs that they then lose. The brief faults and
// kill-all instead leave each worker either with a working majority, or with none.
func (a action) degrades() bool { return a.harm != harmless && !a.brief && a.name != killAllAction }

// perform runs a step whose target is resolved, and reports whether it has taken effect.
func (a action) perform(w *world, s step, isAlone bool) bool {
	if !isPlanned(w.schedule) && a.degrades() {
		defer w.jobs.hazards.begin(hazard{recurs: true})()
	}
	if a.inject != nil {
		m := w.machines[s.Target]
		wasRunning := m.isRunning()
		defer m.strike(a.inject)()
		if isAlone && a.brief {
			defer w.expectRemoval(m)()
		}
		time.Sleep(time.Duration(s.For) / 2)
		w.running.Go(w.editUnlessLagging)
		time.Sleep(time.Duration(s.For) / 2)
		if s.Held {
			w.awaitRecovery()
			w.tally.add(checked+"recoveries during a fault", 1)
		}
		return wasRunning
	}
	if a.harm != harmless && !isPlanned(w.schedule) {
		defer w.disturb(a.harm)()
	}
	before := w.tally.get(succeeded + a.evidence)
	a.do(w, s.Target, time.Duration(s.For))
	return a.evidence == "" || w.tally.get(succeeded+a.evidence) > before
}

// injections are the faults that other actions combine, by the names of their own actions.
var injections = map[string]injection{
	"kill":    muting(func(m *machine) func() { return m.stop((*process).kill) }),
	"stop":    muting(func(m *machine) func() { return m.stop((*process).terminate) }),
	"freeze":  muting(freeze),
	"cut-off": muting((*machine).CutOff),
	"isolate": isolate,
}

// muting marks a fault during which the machine sends no heartbeats.
func muting(inject injection) injection {
	return func(m *machine) func() { return both(raise(&m.mutes), inject(m)) }
}

// raise increases a counter until end is called.
func raise(counter *atomic.Int64) (end func()) {
	counter.Add(1)
	return func() { counter.Add(-1) }
}

func both(first, second func()) func() { return func() { first(); second() } }

// fault returns a function that injects a fault into its target for a time.
func fault(inject injection) func(*world, string, time.Duration) {
	return func(w *world, target string, length time.Duration) {
		defer w.machines[target].strike(inject)()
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
	next := m.w.machines[memberNames[(slices.Index(memberNames, m.name)+1)%len(memberNames)]]
	return both(m.Separate(next.Host), raise(&next.parted))
}

func freeze(m *machine) (end func())    { return both(m.Freeze(), raise(&m.freezes)) }
func stall(m *machine) (end func())     { return raise(&m.stalls) }
func slowApply(m *machine) (end func()) { return raise(&m.lags) }

// slowNetwork makes round trips take up to twice the time after which clients regard a member as silent.
func slowNetwork(m *machine) (end func()) {
	return m.Slow(between(m.w.newRandom(), 50*time.Millisecond, 500*time.Millisecond))
}

// overload lets a member process only 200 to 1,000 packets a second, which the busy programs exceed.
func overload(m *machine) (end func()) {
	return m.Charge(between(m.w.newRandom(), time.Millisecond, 6*time.Millisecond))
}

// restartLoop kills each new process, at a different point of its start, for at most a minute.
func restartLoop(m *machine) (end func()) {
	ctx, cancel := context.WithTimeout(m.w.ctx, time.Minute)
	m.w.running.Go(func() {
		for life, ok := time.Millisecond, true; ok; life = 3 * life % (5 * time.Second) {
			m.stop((*process).kill)()
			ok = pause.For(ctx, restartDelay+life)
		}
	})
	return cancel
}

func killAll(w *world, _ string, length time.Duration) {
	defer w.onMembers(func(m *machine) func() { return m.stop((*process).kill) })()
	time.Sleep(length)
}

// breakMachine injects a fault that lasts until the run ends. The target is "FAULT MACHINE". It strikes at most one member
// and one other machine, so that some workers remain.
func breakMachine(w *world, target string, _ time.Duration) {
	kind, name, _ := strings.Cut(target, " ")
	m := w.machines[name]
	if !m.isMember() && !w.lostClient.CompareAndSwap(false, true) {
		return
	}
	m.lost.Store(true)
	m.faults.Add(1)
	w.jobs.hazards.begin(hazard{losses: lossesPerFault})
	context.AfterFunc(w.ctx, injections[kind](m))
	w.tally.add(succeeded+breakForGood, 1)
}

// rollBack publishes a release first, so that there are earlier ones to return to.
func rollBack(w *world, number string, _ time.Duration) {
	_ = w.apply(w.newName(goodRelease), "") // it fails during a rollout
	w.releases.restoresStrays.Store(w.emptied.Load())
	w.operate(shopUser, "", "release rollback %s %s", folderPrefix, number)
}

func compact(w *world, _ string, _ time.Duration) {
	w.compactions.Add(1)
	defer w.compactions.Add(1)
	w.compactHistory()
}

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

// replaceMember removes a member as docs/guides/members.md describes, and lets its machine join again.
func replaceMember(w *world, target string, _ time.Duration) {
	m := w.machines[target]
	defer m.stop((*process).terminate)()
	<-m.current.Load().exited
	w.operate(rootUser, "", "member remove %s", target)
	m.erase()()
}

// setPassword sets the shop's password. After a new one, the team restarts its processes.
func setPassword(w *world, target string, length time.Duration) {
	if target == "new" {
		defer raise(&w.newPassword)()
		w.password.Add(1)
	}
	w.insist(w.passwordOf(shopUser)+"\n", "user passwd %s --interactive=false", shopUser)
	if target == "new" {
		time.Sleep(length)
		w.restartServices()
	}
}

func (w *world) restartServices() {
	for name := range w.services() {
		w.machines[name].stop((*process).terminate)()
	}
}
