//go:build process

package world

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
)

// The names of the machines.
var (
	memberNames  = []string{"m1", "m2", "m3"}
	programNames = []string{"program1", "program2", "program3"}
	agentNames   = []string{"agent1", "agent2"}
)

const (
	proxyName    = "proxy"
	balancerName = "balancer"
	scriptName   = "script"   // uses the HTTP APIs, or the commands
	operatorName = "operator" // runs the commands
	carelessName = "careless" // the other team
	observerName = "observer" // the checkers, which no fault strikes
)

// A world is one run.
type world struct {
	// Immutable after newWorld.
	schedule
	dir      string
	log      io.Writer // receives the steps, and the standard error of all processes
	began    time.Time
	network  *memnet.Network
	machines map[string]*machine
	ctx      context.Context // ends with the run
	end      context.CancelFunc
	quiet    chan struct{} // capacity 1; held during synctest.Wait, which allows only one caller

	running sync.WaitGroup // all goroutines of the world
	burst   sync.WaitGroup // the steps of the current burst, and what they have started

	// Set before the first step.
	observer        *client.Client // logged in as root
	observerProcess *process
	baseline        usage // of the clients
	memberBaseline  usage
	proxyBaseline   usage

	disturbances

	// reduced is set while a member is broken for good or has not yet replaced its data. No step may then destroy more.
	reduced atomic.Bool

	previous atomic.Pointer[machine] // the latest target of a step

	// era increases when a backup begins, and again when it replaces the cluster. Odd eras are thus rolled back.
	era atomic.Int64

	// membersFollow is set while the members are the standby of another cluster.
	membersFollow atomic.Bool

	unprotected atomic.Bool  // the cluster is about to lose its users and quotas, or has not got them back yet
	emptied     atomic.Bool  // all disks were lost, after which other writes may precede the first release
	compactions atomic.Int64 // increases when an operator's compaction begins, and when it ends
	busyUntil   atomic.Int64 // see load
	striking    atomic.Bool  // the steps of a burst are in progress
	burstSteps  atomic.Int64 // their number
	resting     atomic.Bool  // the load is stopped
	visitors    atomic.Int64 // the number of those that run
	overloaded  atomic.Bool  // the first program reports that it is not healthy
	folderLags  atomic.Bool  // the last check of the configuration has failed, or a fault has ended since
	lostClient  atomic.Bool  // a machine other than a member is broken for good
	password    atomic.Int64 // the number of the team's current password
	newPassword atomic.Int64 // positive from the choice of a new one until the team has restarted its processes
	unique      atomic.Int64

	tally     tally
	postponed sync.Map // the names of routines that have failed after a fault

	history  history
	jobs     jobs
	lock     lockHolders
	releases releases
	outer    outerFolder

	hasHeldFormat atomic.Bool // see withUpgrade

	// Of a planned run.
	tenancy     tenancy
	redirection redirection
}

// latency returns the least time that a packet takes. Most take up to twice as long.
func (s schedule) latency() time.Duration {
	if s.has(withDistance) {
		return 20 * time.Millisecond
	}
	return 500 * time.Microsecond
}

func newWorld(s schedule, dir string, log io.Writer) *world {
	w := &world{
		schedule: s, dir: dir, log: log, began: time.Now(), network: memnet.New(s.Seed, s.latency()), machines: map[string]*machine{},
		quiet: make(chan struct{}, 1),
	}
	w.ctx, w.end = context.WithCancel(context.Background())
	w.network.SetOutliers(10 * time.Millisecond)
	w.addMachines(memberNames...)
	w.addMachines(fleetNames...)
	w.addMachines(proxyName, balancerName, scriptName, operatorName, carelessName, observerName, cloneName)
	w.addMachines(standbyName, migratorName, stragglerName)
	w.addMachines(foreignName, readerName, idlerName, directProbeName, proxyProbeName)
	w.addMachines(tenantNames...)
	w.addMachines(extraMemberName, podName, podProxyName)
	for _, limit := range simhook.Limits {
		limit.Lower(s.Limits[limit.Name])
	}
	slog.SetDefault(w.logger("client"))
	return w
}

// run deploys the product, and executes the bursts. Each begins when the checks of the last one have passed.
func (w *world) run() {
	w.deploy()
	stopMonitor, wakeIdler := w.monitor(), w.startIdler()
	stopTenants := w.startTenants()
	for _, steps := range w.bursts() {
		w.striking.Store(true)
		w.burstSteps.Store(int64(len(steps)))
		for _, s := range steps {
			w.burst.Go(func() { w.execute(s, len(steps) == 1) })
		}
		w.burst.Wait()
		w.striking.Store(false)
		w.logf("the burst has ended")
		w.checkBurst()
		w.runOuterPipeline()
		w.awaitCalm(time.Duration(w.Pause))
	}
	stopTenants()
	together(w.checkEnd, wakeIdler, w.checkWorkers, w.checkTeams, w.checkReplicas)
	stopMonitor()
	w.checkAtRest()
	w.printTally()
	w.end()
	w.running.Wait()
	w.observer.Close()
	time.Sleep(time.Minute) // synctest then reports the goroutines that are left
}

// deploy starts all machines, and waits until they work.
func (w *world) deploy() {
	if w.has(withTLS) {
		w.startCA()
	}
	for _, name := range memberNames {
		w.machines[name].supervise(w.runMember)
	}
	w.await(progress, recoveryTime, w.checkMembers)
	w.provision()
	w.memberBaseline = w.sample(w.measureMembers)
	w.machines[proxyName].supervise(w.runProxy)
	if w.hasBalancer() {
		w.machines[balancerName].supervise(w.runBalancer)
	}
	w.observerProcess = w.machines[observerName].start()
	w.observer = w.observerProcess.connect(rootUser)
	w.startHistory()
	w.proxyBaseline = w.sample(w.measureProxy)
	w.running.Go(w.maintainFolder)
	w.running.Go(w.runVisitors)
	for _, name := range w.programNames() {
		w.machines[name].supervise(w.runProgram)
	}
	if w.has(withFleet) {
		w.deployFleet()
	} else if w.has(withAgents) && w.runs(folderWorkload) {
		for _, name := range agentNames {
			w.machines[name].supervise(w.runAgent)
		}
	}
	w.awaitRecovery()
	w.runOuterPipeline()
	w.measureBaseline()
}

// execute brings about the state that a step needs, resolves its target, and runs its action. isAlone says that the burst
// has no other step.
func (w *world) execute(s step, isAlone bool) {
	a, length := actionNamed(s.Action), time.Duration(s.For)
	if !w.allows(a) { // a reduction has removed its option
		w.logf("begin: nothing")
		return
	}
	if isAlone {
		w.awaitCalm(a.calm)
	}
	time.AfterFunc(time.Duration(s.At)-busyTime/2, w.beBusy)
	time.Sleep(time.Duration(s.At))
	w.logf("begin: %v", s)
	w.tally.add(scheduled+a.name, 1)
	if a.needsSpare(s.Target) {
		if !w.takeSpareMember() {
			w.logf("skipped: the cluster has no member to spare")
			return
		}
		defer w.returnSpareMember()
	}
	if s.InRollout && !w.joinRollout() {
		w.logf("skipped: no rollout has reached a machine")
		return
	}
	if isAlone && a.brief {
		defer w.startProbes(s.Target)()
	}
	if isPlanned(w.schedule) && a.name != "planned-cutover" || isAlone && a.brief {
		defer w.startStreams(s)()
	}
	target, err := w.resolve(s.Target)
	if err != nil {
		w.logf("skipped: %v", err)
		return
	}
	s.Target = target
	if a.harm != harmless {
		w.alertPrograms(length)
	}
	w.logf("now:   %v", s)
	defer w.logf("end:   %v", s)
	w.beBusy()
	defer w.beBusy()
	defer time.AfterFunc(length-busyTime/2, w.beBusy).Stop()
	if a.perform(w, s, isAlone) {
		w.tally.add(effective+a.name, 1)
	}
}

// outlasts reports whether what has been written since the start of a call in an era is safe from all restores.
func (w *world) outlasts(era int64) bool { return era%2 == 0 && w.era.Load() == era }

// programNames returns the machines that run a program which uses all of package client.
func (w *world) programNames() []string {
	if w.has(withFleet) {
		return nil
	}
	return programNames
}

// await waits until check passes. If that takes longer than limit, the guarantee is broken.
func (w *world) await(g guarantee, limit time.Duration, check func() error) {
	for began := time.Now(); ; time.Sleep(min(limit/60, time.Second+time.Since(began)/4, 15*time.Second)) {
		err := check()
		if err == nil {
			return
		}
		w.machines[observerName].logf("waiting for G%d: %v", g, err)
		if time.Since(began) > limit {
			w.broken(g, fmt.Errorf("after %v: %w", limit, err))
		}
	}
}

// eventually is await for a check that makes requests.
func (w *world) eventually(g guarantee, check func(context.Context) error) {
	w.await(g, recoveryTime, func() error {
		ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
		defer cancel()
		return check(ctx)
	})
}

// broken ends the process, unless err is nil.
func (w *world) broken(g guarantee, err error) {
	if err != nil {
		w.logf("guarantee G%d is broken: %v", g, err)
		must(pprof.Lookup("goroutine").WriteTo(w.log, 1))
		os.Exit(1)
	}
}

// now returns the time since the start of the run.
func (w *world) now() time.Duration { return time.Since(w.began) }

func (w *world) logf(format string, args ...any) {
	fmt.Fprintf(io.MultiWriter(os.Stdout, w.log), "%s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// output returns the standard error of a simulated process.
func (w *world) output(name string) io.Writer {
	return writerFunc(func(p []byte) (int, error) {
		fmt.Fprintf(w.log, "%s   %s: %s", time.Now().Format("15:04:05.000"), name, p)
		return len(p), nil
	})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (w *world) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(w.output(name), nil))
}

// newName returns a text that no other call returns.
func (w *world) newName(prefix string) string { return fmt.Sprint(prefix, w.unique.Add(1)) }

func (w *world) newRandom() *rand.Rand { return rand.New(rand.NewPCG(w.Seed, uint64(w.unique.Add(1)))) }

// repeat calls do at random intervals around a mean, until ctx ends. It makes no call while the load is stopped.
func (w *world) repeat(ctx context.Context, mean time.Duration, do func(*rand.Rand)) {
	random := w.newRandom()
	for pause.For(ctx, between(random, 0, 2*mean)) {
		if !w.resting.Load() {
			do(random)
		}
	}
}

// busyTime is how long the programs are busy around the begin and the end of each step.
const busyTime = 4 * time.Second

func (w *world) beBusy() { w.busyUntil.Store(int64(w.now() + busyTime)) }

// load is repeat at an eighth of the rate, except while the programs are busy. Requests take most of the CPU time, and
// those that meet a change find the faults.
func (w *world) load(ctx context.Context, mean time.Duration, do func(*rand.Rand)) {
	turn := 0
	w.repeat(ctx, mean, func(random *rand.Rand) {
		if turn%8 == 0 || w.now() < time.Duration(w.busyUntil.Load()) {
			do(random)
		}
		turn++
	})
}

// together calls functions concurrently, and waits for them.
func together(all ...func()) {
	var running sync.WaitGroup
	for _, f := range all {
		running.Go(f)
	}
	running.Wait()
}

// must ends the run after an error of the test itself.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
