//go:build process

package world

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

// The machines that only planned runs use.
const (
	extraMemberName = "m4"
	podName         = "pod"       // an application that starts and stops
	podProxyName    = "pod-proxy" // its proxy
)

func isPlanned(s schedule) bool { return s.has(withPlannedWork) }

// isPlannedSeed selects a third of the seeds. They have all remainders of 2 and 3, from which other choices derive.
func isPlannedSeed(seed uint64) bool { return slices.Contains([]uint64{1, 2, 3}, seed%9) }

// plannedWork has the actions of planned runs, with the targets that they may have there. The common ones occur more often.
var plannedWork = []struct {
	action  string
	targets []string
}{
	{"restart", []string{leaderRole}},
	{"restart", anyMember},
	{"rolling-restart", nil},
	{"move-leader", []string{followerRole}},
	{"replace", anyMember},
	{"grow-and-shrink", []string{"follows", "leads"}},
	{"back-up", nil},
	{"compact-recorded", nil},
	{"pod", nil},
	{"restart-program", programNames},
}

// plan fills a schedule with planned work. An operator does one thing at a time, but half of the steps meet a team's rollout.
func (g *generator) plan(names []string) {
	g.Setup = append(slices.DeleteFunc(g.Setup, func(option string) bool { return option == withFleet }), withPlannedWork)
	g.fitSetupToTenants()
	g.drawWorkloads()
	add := func(name string, targets []string) {
		s := step{At: duration(between(g.random, time.Second, 2*time.Second)), Burst: len(g.Steps), Action: name}
		s.For = duration(between(g.random, 10*time.Millisecond, 3*time.Second))
		if len(targets) > 0 {
			s.Target = g.drawTarget(targets)
		}
		s.InRollout = g.runs(folderWorkload) && g.chance(50) && name != "planned-cutover" // G13 excludes that
		g.Steps = append(g.Steps, s)
	}
	for range 3 + g.random.IntN(4) {
		if work := pick(g.random, plannedWork); len(names) == 0 {
			add(work.action, work.targets)
		} else {
			name := pick(g.random, names)
			add(name, actionNamed(name).targets)
		}
	}
	if len(names) == 0 && allowsPlannedCutover(g.schedule) && g.chance(25) {
		add("planned-cutover", nil)
	}
}

// fitSetupToTenants removes what would disturb a planned run even without a fault of the product.
func (g *generator) fitSetupToTenants() {
	// G13 requires clients to list all members, or to use a proxy that does. An HTTP/2 balancer instead fails the calls that it gives
	// to a stopped member, and some of them, such as a compaction, cannot be repeated.
	if i := slices.Index(g.Setup, withHTTP2Balancer); i >= 0 {
		g.Setup[i] = withTCPBalancer
	}
	// The tenants' queue has hundreds of leases and thousands of keys. With a round trip for each, the leases that end together after
	// an election would delay jobs for seconds, and each read of the root folder would take minutes.
	if g.has(withDistance) {
		delete(g.Limits, simhook.LeaseExpiry.Name)
	}
	if g.has(withRootFolder) {
		delete(g.Limits, simhook.FolderPage.Name)
	}
}

// allowsPlannedCutover keeps a cutover within the conditions of G13. Those exclude an HTTP/2 balancer. And with distant members, the
// promotion alone takes the five seconds that a command waits.
func allowsPlannedCutover(s schedule) bool {
	return allowsCutover(s) && !s.has(withHTTP2Balancer) && !s.has(withDistance)
}

// unnoticed breaks G13 in a planned run, unless err is nil.
func (w *world) unnoticed(err error) {
	if isPlanned(w.schedule) {
		w.broken(invisibleWork, err)
	}
}

// restart stops a member in order, starts it again after a time, and waits until it serves.
func restart(w *world, target string, length time.Duration) {
	m := w.machines[target]
	resume := m.stop((*process).terminate)
	<-m.current.Load().exited
	time.Sleep(length)
	resume()
	w.awaitHealthy()
}

// restartAll is the procedure of docs/guides/upgrade.md. The members keep their version.
func restartAll(w *world, _ string, length time.Duration) {
	for _, i := range w.newRandom().Perm(len(memberNames)) {
		w.alertPrograms(length)
		restart(w, memberNames[i], length/3)
	}
}

// awaitHealthy waits until "kvorum status --exit-code" succeeds.
func (w *world) awaitHealthy() {
	w.await(progress, recoveryTime, func() error {
		w.beBusy()
		if err := w.checkMembers(); err != nil {
			return err
		}
		return w.machines[operatorName].start().run(func(p *process) error {
			_, err := p.command(p.ctx, rootUser, "", "status", "--exit-code")
			return err
		})
	})
}

// growAndShrink adds a fourth member, and removes it while it runs. The target says whether it "leads" or "follows" by then.
func growAndShrink(w *world, target string, length time.Duration) {
	m := w.machines[extraMemberName]
	if m.current.Load() == nil {
		m.supervise(func(p *process) error {
			defer m.down.Add(1) // the supervisor must not start a removed member again
			return w.runMember(p)
		})
	} else {
		m.down.Store(0)
	}
	w.await(progress, recoveryTime, func() error {
		w.beBusy()
		return w.checkVoterCount(len(memberNames) + 1)
	})
	if target == "leads" {
		w.operate(rootUser, "", "move-leader %s", m.name)
	}
	time.Sleep(length)
	w.alertPrograms(length)
	w.beBusy()
	w.operate(rootUser, "", "member remove %s", m.name)
	w.await(progress, recoveryTime, func() error {
		if m.isRunning() {
			return errors.New("the removed member still runs")
		}
		return nil
	})
	m.erase()
}

// backUp saves a snapshot, and an automatic backup if the members have a destination.
func backUp(w *world, _ string, _ time.Duration) {
	_ = snapshotSource(w.machines[memberNames[0]], 0).save() // operate checks the result
	if w.has(withBackups) {
		w.operate(rootUser, "", "backup now")
	}
}

// restartProgram stops a program in order. Its supervisor starts it again.
func restartProgram(w *world, target string, _ time.Duration) {
	m := w.machines[target]
	defer m.stop((*process).terminate)()
	<-m.current.Load().exited
}

// runPod runs an application with its own proxy, and stops the proxy last, as the manual prescribes. Nothing may be left of it.
func runPod(w *world, _ string, length time.Duration) {
	proxy := w.machines[podProxyName].start()
	w.running.Go(func() { _ = proxy.run(w.runProxy) })
	stop := w.startTenant(podName)
	time.Sleep(busyTime/2 + length)
	w.beBusy()
	stop()
	proxy.terminate()
	<-proxy.exited
}

// A redirection is the part of a cutover in which calls may wait without a limit.
type redirection struct {
	end       atomic.Int64 // the time.Duration at which the last one has ended, or will end
	isDistant atomic.Bool  // the clients use the standby
}

// reconnectTime is how long clients may take to notice that their addresses lead to the promoted cluster.
const reconnectTime = 3 * time.Second

// cutOverInOrder moves the deployment to the standby and back, as docs/etcd/migration.md describes.
func cutOverInOrder(w *world, _ string, length time.Duration) {
	toStandby := w.prepareCutover()
	w.redirection.isDistant.Store(true)
	w.redirect(toStandby, length/2)
	resume := w.onMembers((*machine).erase)

	defer w.followStandby(toStandby, resume)()
	w.redirect(nil, length/2)
	w.machines[standbyName].erase() // it stays down
	w.redirection.isDistant.Store(false)
}

// redirect blocks new connections, promotes the standby, and redirects the clients after a delay. It returns when they have moved.
func (w *world) redirect(to map[netip.AddrPort]netip.AddrPort, delay time.Duration) {
	w.awaitReplication()
	w.beBusy()
	time.Sleep(time.Second)
	blocked := map[netip.AddrPort]netip.AddrPort{}
	for _, name := range append([]string{standbyName}, memberNames...) {
		addr := w.machines[name].addr
		blocked[netip.AddrPortFrom(addr, clientPort)] = netip.AddrPortFrom(addr, 1)
	}
	defer w.excuseReads()() // G1 excludes the reads at a superseded source
	w.redirection.end.Store(int64(w.now() + recoveryTime))
	w.redirectClients(blocked, migratorName)
	w.migrate("follow", "promote")
	w.logf("promoted")
	time.Sleep(delay)
	w.redirectClients(to)
	w.logf("redirected")
	w.redirection.end.Store(int64(w.now() + reconnectTime))
	w.beBusy()
	time.Sleep(2 * ttl) // a lease that has missed its renewals ends in this time
}

// checkCommand breaks G13 if a command of the operator or a team has failed during planned work.
func (w *world) checkCommand(line string, err error) {
	if err != nil && w.striking.Load() {
		w.unnoticed(fmt.Errorf("kvorum %s: %w", strings.TrimSpace(line), err))
	}
}
