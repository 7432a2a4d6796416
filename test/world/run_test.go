//go:build process

package world

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness/virtual"
)

var (
	runsFlag    = flag.Int("runs", 0, "number of consecutive seeds; default: depends on the tier")
	actionsFlag = flag.String("actions", "", "generate only these actions, separated by commas")
	reduceFlag  = flag.Bool("reduce", true, "reduce the schedules that fail")
	logFlag     = flag.Bool("log", false, "print the logs of all simulated processes, and their goroutines after a failure")
)

// The seeds of the quick and the full tier. They are cheap for the actions that they have. A change of the generator
// needs new ones, which TestFullTier_HasEveryAction notices.
var (
	quickSeeds = []uint64{364}
	fullSeeds  = []uint64{87, 486, 644, 864, 1007, 1449, 2564, 2679, 2822, 2994, 3563}
)

func usesFixedSeeds() bool {
	return !testenv.InCampaign() && *runsFlag == 0 && *testenv.SeedFlag == 0 && testenv.Duration(0, 0, 0) == 0
}

// seeds returns a function that yields the next seed to run, until -runs or -duration is exhausted.
func seeds(t *testing.T) (next func() (uint64, bool)) {
	fixed, limit := testenv.ByTier(quickSeeds, fullSeeds, nil), testenv.Duration(0, 0, 0)
	runs, first := uint64(len(fixed)), uint64(0)
	if !usesFixedSeeds() {
		fixed, first, runs = nil, testenv.Seed(t), testenv.ByTier(1, 1, testenv.CampaignSize[uint64](100, 1000))
		if limit > 0 {
			runs = math.MaxUint64
		}
		runs = cmp.Or(uint64(*runsFlag), runs)
	}
	var started atomic.Uint64
	began := time.Now()
	return func() (uint64, bool) {
		switch i := started.Add(1) - 1; {
		case i >= runs || limit > 0 && time.Since(began) > limit:
			return 0, false
		case fixed != nil:
			return fixed[i], true
		default:
			return first + i, true
		}
	}
}

func TestSeeds(t *testing.T) {
	var total tally
	var workers sync.WaitGroup
	next, failFast := seeds(t), flag.Lookup("test.failfast").Value.String() == "true"
	for range atoi(flag.Lookup("test.parallel").Value.String()) {
		workers.Go(func() {
			for seed, ok := next(); ok && !(failFast && t.Failed()); seed, ok = next() {
				t.Run(fmt.Sprint(seed), func(t *testing.T) { total.addPrinted(runSeed(t, seed)) })
			}
		})
	}
	workers.Wait()
	t.Logf("\n%s", total.report())
	if missing := total.missing(*actionsFlag == ""); len(missing) > 0 && !t.Failed() {
		t.Errorf("these never took effect: %s", strings.Join(missing, ", "))
	}
}

// runSeed returns the output of a run. If that fails, it reports the failure, and then that of a reduced schedule,
// which breaks the same guarantee but may have another cause.
func runSeed(t *testing.T, seed uint64) string {
	s := generate(seed, strings.FieldsFunc(*actionsFlag, func(r rune) bool { return r == ',' }))
	if s.Strict = !usesFixedSeeds(); s.Strict {
		s.drawFormat()
	}
	output, found := executeWithOutput(t, s)
	if found == nil {
		return output
	}
	const saving = "save this as testdata/NAME.json"
	t.Errorf("%s\nRepeat it with -seed %d -runs 1 -actions=%s, or %s:\n%v", found.output, seed, *actionsFlag, saving, s)
	if !*reduceFlag {
		return output
	}
	t.Run("reduced", func(t *testing.T) { // it has its own directory for the log
		s = reduce(s, len(begunLine.FindAllString(found.output, -1)), func(s schedule) bool {
			again := execute(t, s)
			if again == nil || again.kind != found.kind {
				return false
			}
			found = again
			return true
		})
		t.Errorf("%s\nTo repeat it, %s:\n%v", found.output, saving, s)
	})
	return output
}

// TestSaved runs the schedules that have found a fault.
func TestSaved(t *testing.T) {
	testenv.Full(t)
	names, _ := filepath.Glob("testdata/*.json") // the pattern is valid
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".json"), func(t *testing.T) {
			t.Parallel()
			if found := execute(t, readSchedule(t, name)); found != nil {
				t.Error(found.output)
			}
		})
	}
}

func readSchedule(t *testing.T, name string) (s schedule) {
	text, err := os.ReadFile(name)
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&s)
	}
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return s
}

// A failure is the result of a run that has not passed.
type failure struct {
	kind   string // the number of the broken guarantee; empty after a panic or a deadlock
	output string
}

const (
	directoryVariable = "WORLD_DIRECTORY" // names the directory of a run, which holds these files
	scheduleFile      = "schedule.json"
	logFile           = "log.txt"
)

var (
	begunLine  = regexp.MustCompile(`(?m)^\S+ begin: `)
	brokenLine = regexp.MustCompile(`guarantee (G\d+) is broken`)
)

// execute runs a schedule in a child process, and returns nil if it passes.
func execute(t *testing.T, s schedule) *failure {
	_, found := executeWithOutput(t, s)
	return found
}

// executeWithOutput starts over once if gRPC has stopped virtual time; see the package comment. The schedule must then pass as a whole.
func executeWithOutput(t *testing.T, s schedule) (string, *failure) {
	output, found := executeOnce(t, s)
	if found != nil && found.kind == "" && isStoppedByGRPC(output) {
		t.Logf("the run starts over:\n%s", output)
		output, found = executeOnce(t, s)
		output += fmt.Sprintln(tallyMark, 1, excused+"a run in which gRPC has stopped virtual time")
	}
	return output, found
}

func executeOnce(t *testing.T, s schedule) (string, *failure) {
	dir := virtual.TempDir(t)
	defer os.RemoveAll(dir) // a reduction makes many runs in one test
	if err := os.WriteFile(filepath.Join(dir, scheduleFile), []byte(s.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	child := exec.Command(os.Args[0], "-test.run=^TestChild$", "-test.timeout=1h")
	if testing.CoverMode() != "" {
		child.Args = append(child.Args, "-test.gocoverdir="+flag.Lookup("test.gocoverdir").Value.String())
	}
	// One thread needs the least CPU time, since the simulated processes mostly wake each other.
	child.Env = append(os.Environ(), directoryVariable+"="+dir, "GOMAXPROCS=1", "GOGC=400")
	output, err := child.CombinedOutput()
	output = fmt.Appendf(output, "%s %d %s\n", tallyMark, (child.ProcessState.UserTime() + child.ProcessState.SystemTime()).Milliseconds(), cpuTime)
	reportLog(t, dir, err != nil)
	if err == nil {
		return string(output), nil
	}
	found := &failure{output: fmt.Sprintf("%s%v", output, err)}
	if match := brokenLine.FindSubmatch(output); match != nil {
		found.kind = string(match[1])
	}
	return found.output, found
}

// reportLog prints the log of a run if -log is set, and keeps that of a failed run as an artifact. A failure that depends on
// the order of goroutines may not occur again.
func reportLog(t *testing.T, dir string, failed bool) {
	if !*logFlag && !failed {
		return
	}
	text, err := os.ReadFile(filepath.Join(dir, logFile))
	if *logFlag {
		t.Logf("%s", text)
	}
	if err == nil && failed {
		err = os.WriteFile(filepath.Join(t.ArtifactDir(), logFile), text, 0o600)
	}
	if err != nil {
		t.Error(err)
	}
}

// TestChild is the child process of execute.
func TestChild(t *testing.T) {
	dir := os.Getenv(directoryVariable)
	if dir == "" {
		t.Skip("only for child processes")
	}
	s := readSchedule(t, filepath.Join(dir, scheduleFile))
	log, err := os.Create(filepath.Join(dir, logFile))
	must(err)
	defer log.Close()
	fmt.Fprintln(log, s)
	var seconds atomic.Int64
	go detectStandstill(&seconds)
	synctest.Test(t, func(t *testing.T) {
		go func() {
			for pause.For(t.Context(), time.Second) {
				seconds.Add(1)
			}
		}()
		newWorld(s, dir, log).run()
	})
}

func TestFullTier_HasEveryAction(t *testing.T) {
	var all []schedule
	for _, seed := range fullSeeds {
		all = append(all, generate(seed, nil))
	}
	names, _ := filepath.Glob("testdata/*.json") // the pattern is valid
	for _, name := range names {
		all = append(all, readSchedule(t, name))
	}
	for _, a := range actions {
		hasAction := func(s schedule) bool {
			return slices.ContainsFunc(s.Steps, func(one step) bool { return one.Action == a.name })
		}
		if !a.manual && !slices.ContainsFunc(all, hasAction) {
			t.Errorf("no schedule of the full tier has the action %s", a.name)
		}
	}
}

func TestGenerate_RepeatsItsSeedAndUsesEveryAction(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(300) {
		s := generate(seed, nil)
		if again := generate(seed, nil); s.String() != again.String() {
			t.Fatalf("seed %d yields\n%v\nand\n%v", seed, s, again)
		}
		for _, one := range s.Steps {
			used[one.Action] = true
		}
	}
	for _, a := range actions {
		if used[a.name] == a.manual {
			t.Errorf("the action %s is used: %t", a.name, used[a.name])
		}
	}
}
