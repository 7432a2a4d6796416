//go:build process

package world

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

// A schedule describes a run.
type schedule struct {
	Seed    uint64         // for latencies and the choices of programs
	Pause   duration       `json:",omitempty"` // the least time without a fault after each burst
	Setup   []string       // the options that are on
	Without []string       `json:",omitempty"` // the workloads that are off
	Limits  map[string]int `json:",omitempty"` // those of package simhook that are lowered
	Steps   []step         // by burst; those of one burst may overlap

	// Strict leaves no margin in the times of a single fault and in the resources of clients. The schedules that run before
	// each merge have one, since a rare order of goroutines must not fail an unrelated change.
	Strict bool `json:",omitempty"`
}

// The workloads of the programs.
const (
	keysWorkload     = "keys" // and watches
	jobsWorkload     = "jobs"
	lockWorkload     = "lock"
	registryWorkload = "registry"
	folderWorkload   = "folder" // also of the agents and the fleet
)

var workloads = []string{keysWorkload, jobsWorkload, lockWorkload, registryWorkload, folderWorkload}

func workloadOf(activity string) string {
	return cmp.Or(map[string]string{"enqueue": jobsWorkload, "lock": lockWorkload}[activity], keysWorkload)
}

// The options of a setup.
const (
	withPasswords = "passwords" // each team has a user
	withAgents    = "agents"    // machines that run sync; their names come first, so rollouts begin there
	withDistance  = "distance"  // packets take 20 to 40 ms instead of 0.5 to 1 ms
	withBackups   = "backups"   // the members save backups and changes in a directory
	withTLS       = "tls"       // members use TLS with certificates of half a minute, as do their direct clients of gRPC

	// withFormerAddress makes long-running clients also list a retired member, at which a foreign cluster may start.
	withFormerAddress = "former-address"

	// withCallStreams makes the programs carry their calls on a stream from the first one. Otherwise they make only unary calls. The proxy
	// and the commands always follow their default.
	withCallStreams = "call-streams"

	// With one of these, a program and an agent connect through a load balancer.
	withTCPBalancer   = "tcp-balancer"
	withHTTP2Balancer = "http2-balancer"

	// With one of these, a second pipeline runs between the bursts, for a folder that contains that of the machines.
	withOuterFolder = "outer-folder" // it has releases too
	withRootFolder  = "root-folder"

	// With one of these, the data has the format of the last release: throughout the run, or until the first member restarts.
	withHeldFormat = "held-format"
	withUpgrade    = "upgrade"

	// withFleet replaces the programs and agents with twenty machines of all three kinds, which only follow the folder.
	withFleet = "fleet"

	// withPlannedWork adds the tenants and the checks of G13. No step counts as a fault, and no excuse applies.
	withPlannedWork = "planned"
)

func (s schedule) has(option string) bool { return slices.Contains(s.Setup, option) }

func (s schedule) runs(workload string) bool { return !slices.Contains(s.Without, workload) }

func (s schedule) allows(a action) bool {
	return (a.fits == nil || a.fits(s)) && (!a.planned || isPlanned(s)) &&
		!slices.ContainsFunc(a.uses, func(workload string) bool { return !s.runs(workload) })
}

// hasTarget reports whether the machine or role that a target names exists in this setup.
func (s schedule) hasTarget(target string) bool {
	switch name := lastWord(target); {
	case name == holderRole:
		return hasPrograms(s) && s.runs(lockWorkload)
	case name == workerRole:
		return hasPrograms(s) && s.runs(jobsWorkload)
	case name == canaryRole:
		return s.runs(folderWorkload)
	case name == previousRole:
		return len(s.Steps) > 0
	case name == balancerName:
		return s.hasBalancer()
	case slices.Contains(agentNames, name):
		return s.has(withFleet) || s.has(withAgents) && s.runs(folderWorkload)
	}
	return true
}

func (s schedule) bursts() (all [][]step) {
	for i, one := range s.Steps {
		if i == 0 || one.Burst != s.Steps[i-1].Burst {
			all = append(all, nil)
		}
		all[len(all)-1] = append(all[len(all)-1], one)
	}
	return all
}

// A step is one use of an action.
type step struct {
	At     duration // since the start of its burst
	Burst  int      `json:",omitempty"`
	Action string
	Target string   `json:",omitempty"`
	For    duration `json:",omitempty"`

	InRollout bool `json:",omitempty"` // it waits until a rollout has reached a machine, and starts one if necessary
	Held      bool `json:",omitempty"` // the fault also lasts until all other machines have recovered
}

func (s step) String() string {
	return fmt.Sprintf("%s %s for %v", s.Action, s.Target, time.Duration(s.For))
}

// duration is a time.Duration that JSON shows as text.
type duration time.Duration

func (d duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

func (d *duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = duration(parsed)
	return err
}

// String returns the schedule as JSON, with a line for each step.
func (s schedule) String() string {
	text, _ := json.Marshal(s) // all fields can be encoded
	return strings.ReplaceAll(string(text), `{"At"`, "\n\t"+`{"At"`)
}

// generate returns the schedule of a seed. Its steps come in bursts, so that they strike during each other's recovery. It
// uses the named actions with all workloads, or else a random part of both. Idle time costs as much CPU time as any other,
// so only one run in ten is long: it has pauses, and faults that last for minutes. A third of the runs have only planned work
// instead, as do all if a named action is planned.
func generate(seed uint64, names []string) schedule {
	g := generator{random: rand.New(rand.NewPCG(seed, 0)), schedule: schedule{Seed: seed, Strict: true}}
	isPlanned := isPlannedSeed(seed)
	if len(names) > 0 {
		isPlanned = slices.ContainsFunc(names, func(name string) bool { return actionNamed(name).planned })
	}
	g.isLong = g.chance(10) && !isPlanned
	if g.isLong {
		g.Pause = duration(between(g.random, 0, 2*recoveryTime))
	}
	g.drawSetup()
	g.drawLimits()
	if isPlanned {
		g.plan(names)
		return g.schedule
	}
	for _, name := range names {
		g.actions = append(g.actions, actionNamed(name))
	}
	if len(names) == 0 {
		g.drawWorkloads()
		g.drawActions()
	}
	g.actions = slices.DeleteFunc(g.actions, func(a action) bool { return !g.allows(a) })
	bursts := 1 + g.random.IntN(4)
	for burst := range bursts {
		at := between(g.random, time.Second, 2*time.Second)
		for range pick(g.random, []int{1, 1, 2, 3, 4, 5, 6}) {
			g.addStep(burst, at)
			at += between(g.random, 0, pick(g.random, []time.Duration{100 * time.Millisecond, 2 * time.Second, 6 * time.Second}))
		}
	}
	if len(names) == 0 {
		g.addScene(bursts)
	}
	return g.schedule
}

type generator struct {
	schedule
	random  *rand.Rand
	isLong  bool
	actions []action // those that later steps may have
}

func (g *generator) chance(percent int) bool { return g.random.IntN(100) < percent }

func (g *generator) drawSetup() {
	for _, o := range []struct {
		name    string
		percent int
	}{{withPasswords, 50}, {withAgents, 50}, {withDistance, 50}, {withBackups, 50}, {withFleet, 15}, {withTLS, 20}, {withFormerAddress, 20}} {
		if g.chance(o.percent) {
			g.Setup = append(g.Setup, o.name)
		}
	}
	if g.chance(50) {
		g.Setup = append(g.Setup, pick(g.random, []string{withTCPBalancer, withHTTP2Balancer}))
	}
	if folder := pick(g.randomFor("folder"), []string{"", "", withOuterFolder, withRootFolder}); folder != "" {
		g.Setup = append(g.Setup, folder)
	}
	if g.randomFor(withCallStreams).IntN(2) == 0 {
		g.Setup = append(g.Setup, withCallStreams)
	}
}

// drawFormat lets half of the runs begin in the format of the last release. The fixed seeds do not, since saved schedules cover that.
func (s *schedule) drawFormat() {
	g := generator{schedule: *s}
	if option := pick(g.randomFor("format"), []string{"", "", withHeldFormat, withUpgrade}); option != "" {
		s.Setup = append(s.Setup, option)
	}
}

// randomFor returns separate random numbers for one choice, so a new choice leaves the rest of each seed's schedule unchanged.
func (g *generator) randomFor(name string) *rand.Rand {
	return rand.New(rand.NewPCG(g.Seed, uint64(crc32.ChecksumIEEE([]byte(name)))))
}

// drawLimits lowers half of the limits in three runs of four.
func (g *generator) drawLimits() {
	if g.chance(25) {
		return
	}
	g.Limits = map[string]int{}
	for _, limit := range simhook.Limits {
		switch random := g.randomFor(limit.Name); {
		case random.IntN(2) == 0:
		case strings.HasSuffix(limit.Name, "-bytes"):
			g.Limits[limit.Name] = 1 << random.IntN(11)
		case limit == simhook.PacedClients: // the interval may then settle anywhere below its maximum
			g.Limits[limit.Name] = 1 << random.IntN(6)
		default:
			g.Limits[limit.Name] = pick(random, []int{1, 1, 2, 3})
		}
	}
}

// drawWorkloads leaves at least one workload on.
func (g *generator) drawWorkloads() {
	kept := pick(g.random, workloads)
	for _, workload := range workloads {
		if workload != kept && hasPrograms(g.schedule) && g.chance(45) {
			g.Without = append(g.Without, workload)
		}
	}
}

// drawActions takes half of the actions. It prefers those that few runs allow, and the faults of one machine.
func (g *generator) drawActions() {
	for _, a := range actions {
		if a.manual || a.planned || a.long && !g.isLong {
			continue
		}
		if g.chance(50) {
			g.actions = append(g.actions, a)
		}
		if (a.fits != nil || a.brief || a.name == breakForGood) && g.chance(50) {
			g.actions = append(g.actions, a)
		}
	}
}

func (g *generator) addStep(burst int, at time.Duration) {
	if len(g.actions) == 0 {
		return
	}
	a := pick(g.random, g.actions)
	s := step{At: duration(at), Burst: burst, Action: a.name, For: duration(g.drawLength()), Held: a.inject != nil && g.chance(40)}
	if len(a.targets) > 0 {
		s.Target = g.drawTarget(a.targets)
	}
	s.InRollout = lastWord(s.Target) == canaryRole || g.runs(folderWorkload) && g.chance(a.rollout)
	g.Steps = append(g.Steps, s)
	if a.name == breakForGood && namesMember(s.Target) { // no member is left to spare
		g.actions = slices.DeleteFunc(g.actions, func(a action) bool { return a.spare || a.name == breakForGood })
	}
}

func (g *generator) drawTarget(targets []string) string {
	return pick(g.random, slices.DeleteFunc(slices.Clone(targets), func(t string) bool { return !g.hasTarget(t) }))
}

// drawLength returns the length of a step: around an election, or on either side of a TTL. In a long run, it may be beyond
// the minute that several timeouts have, or rarely beyond the two hours of a server's keepalive.
func (g *generator) drawLength() time.Duration {
	switch {
	case g.isLong && g.random.IntN(200) == 0:
		return between(g.random, 2*time.Hour, 130*time.Minute)
	case g.isLong && g.chance(25):
		return between(g.random, time.Minute, 160*time.Second)
	case g.chance(50):
		return between(g.random, 3*time.Second, 2*ttl)
	}
	return between(g.random, 10*time.Millisecond, 3*time.Second)
}

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Truncate(time.Millisecond)
}

func pick[T any](random *rand.Rand, all []T) T { return all[random.IntN(len(all))] }
