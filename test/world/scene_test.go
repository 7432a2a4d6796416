//go:build process

package world

import "time"

// A scene is a burst whose steps are chosen to fit together. Some paths need three events in the right order, which
// independent steps would produce once in hundreds of runs.
type scene func(g *generator, length time.Duration) []step

// addScene appends a scene to a run, without the steps that the setup does not allow. Its main fault outlasts
// the TTLs, and the time for which a client repeats a write.
func (g *generator) addScene(burst int) {
	scenes := []scene{absence, absence, absence, lostMajority, flakiness, flakiness}
	if g.runs(folderWorkload) {
		scenes = append(scenes, lostCanary, lostCanary, badRelease, lateFailure)
	}
	if hasPrograms(g.schedule) && g.runs(registryWorkload) {
		scenes = append(scenes, lostInstance)
	}
	for _, s := range pick(g.random, scenes)(g, between(g.random, ttl+3*time.Second, 2*ttl)) {
		if g.allows(actionNamed(s.Action)) {
			s.At, s.Burst = s.At+duration(time.Second), burst
			g.Steps = append(g.Steps, s)
		}
	}
}

// absence lets a machine return to a changed cluster: another program has died, the folder has a new release, and the history
// of both is compacted. Meanwhile a script competes for the lock and the jobs.
func absence(g *generator, length time.Duration) []step {
	targets := []string{holderRole, holderRole, holderRole, workerRole, pick(g.random, programNames), proxyName, followerRole}
	return []step{
		{Action: "script", Target: pick(g.random, combine([]string{"api", "gateway"}, []string{memberNames[0], proxyName}))},
		{Action: pick(g.random, []string{"cut-off", "freeze"}), Target: g.drawTarget(targets), For: duration(length)},
		{At: duration(time.Second), Action: "kill", Target: pick(g.random, programNames), For: duration(length + time.Second), Held: true},
		{At: duration(2 * time.Second), Action: "roll-back", Target: "1"},
		{At: duration(length - 2*time.Second), Action: "compact"},
	}
}

// lostMajority strikes two members at almost the same time, while clients stay connected to the third.
func lostMajority(g *generator, length time.Duration) (steps []step) {
	for _, i := range g.random.Perm(len(memberNames))[:2] {
		fault := pick(g.random, []string{"kill", "freeze", "cut-off", "isolate"})
		steps = append(steps, step{Action: fault, Target: memberNames[i], For: duration(length)})
	}
	return steps
}

// lostCanary retries a bad release while the machine that has got it is silent.
func lostCanary(g *generator, length time.Duration) []step {
	return []step{
		{Action: "retried-release", Target: pick(g.random, []string{hangingRelease, crashingRelease})},
		{At: duration(time.Second), Action: pick(g.random, []string{"kill", "cut-off"}), Target: canaryRole, For: duration(length + ttl)},
	}
}

// badRelease retries a bad release without a fault, which might roll it back before it can do harm.
func badRelease(g *generator, _ time.Duration) []step {
	kinds := []string{invalidRelease, sickRelease, flappingRelease, hangingRelease, crashingRelease, fatalRelease, panickingRelease, exitingRelease}
	return []step{{Action: "retried-release", Target: pick(g.random, kinds)}}
}

// lateFailure lets a release fail after its first stage, also without a fault.
func lateFailure(*generator, time.Duration) []step { return []step{{Action: "picky-release"}} }

// flakiness strikes several clients at once, and ends without a later change that would repair what they have missed.
func flakiness(g *generator, length time.Duration) (steps []step) {
	for _, name := range []string{"failing-calls", "failing-calls", "failing-reloads"} {
		steps = append(steps, step{Action: name, Target: g.drawTarget(actionNamed(name).targets), For: duration(length)})
	}
	return append(steps, step{Action: "reset", Target: pick(g.random, append([]string{proxyName}, programNames...)), For: duration(length)})
}

// lostInstance is a single fault that lasts long enough for expectRemoval.
func lostInstance(g *generator, _ time.Duration) []step {
	fault := pick(g.random, []string{"kill", "freeze", "cut-off"})
	return []step{{Action: fault, Target: pick(g.random, programNames), For: duration(removalTime + 3*time.Second)}}
}
