//go:build process

package world

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

const seriesAction = "release-series"

// releaseSeries rolls out a number of releases, one at a time. Every third is bad, and is applied three times. During each,
// one machine restarts in order, and one member fails for ten seconds.
func releaseSeries(w *world, count string, _ time.Duration) {
	n, err := strconv.Atoi(count)
	must(err)
	random := rand.New(rand.NewPCG(w.Seed, 1))
	first := slices.MinFunc(fleetNames, func(a, b string) int { return cmp.Compare(w.reportName(a), w.reportName(b)) })
	badKinds := []string{crashingRelease, fatalRelease, flappingRelease, hangingRelease, invalidRelease, sickRelease}
	for i := range n {
		var faults sync.WaitGroup
		strike := func(action, target string, length time.Duration) {
			at := between(random, 0, 3*observeMin)
			faults.Go(func() {
				time.Sleep(at)
				w.logf("fault: %s %s", action, target)
				fault(injections[action])(w, target, length)
			})
		}
		strike("stop", pick(random, []string{first, pick(random, fleetNames)}), between(random, 0, 3*time.Second))
		strike(pick(random, []string{"kill", "freeze", "cut-off", "isolate"}), pick(random, memberNames), 10*time.Second)
		if i%3 == 1 {
			kind := badKinds[(w.Seed+uint64(i/3))%uint64(len(badKinds))]
			p := w.newPipeline(kind)
			p.canaries, p.attempts = 1, 3
			w.retry(p, 0)
			w.logf("counted: %s, contained", kind)
		} else if w.rollOut(w.newPipeline(goodRelease), 0, false) == nil {
			w.logf("counted: good, promoted")
		} else {
			w.logf("counted: good, not promoted")
		}
		faults.Wait()
		w.await(progress, recoveryTime, w.checkMembers)
		w.await(freshConfiguration, recoveryTime, w.checkConfiguration)
	}
}

var (
	countedLine   = regexp.MustCompile(`counted: (.*)`)
	rejectionLine = regexp.MustCompile(`.*--message good.*`)
)

// TestRollouts measures how a fleet fares with series of releases. A bad release that reaches a second machine breaks G10.
func TestRollouts(t *testing.T) {
	testenv.Full(t)
	var mu sync.Mutex
	counts := map[string]int{}
	t.Cleanup(func() {
		for _, outcome := range slices.Sorted(maps.Keys(counts)) {
			t.Logf("%4d %s", counts[outcome], outcome)
		}
		promoted, missed := counts["good, promoted"], counts["good, not promoted"]
		if all := promoted + missed; all >= 20 && promoted*100 < all*95 {
			t.Errorf("only %d of %d good releases were promoted", promoted, all)
		}
	})
	first := testenv.Seed(t)
	for i := range uint64(cmp.Or(*runsFlag, testenv.ByTier(1, 1, testenv.CampaignSize(2, 100)))) {
		s := schedule{Seed: first + i, Setup: []string{withFleet}}
		s.Steps = []step{{Action: seriesAction, Target: fmt.Sprint(testenv.ByTier(2, 2, 15))}}
		for bit, option := range []string{withPasswords, withDistance} {
			if s.Seed>>bit&1 == 1 {
				s.Setup = append(s.Setup, option)
			}
		}
		t.Run(fmt.Sprint(s.Seed), func(t *testing.T) {
			t.Parallel()
			output, found := executeWithOutput(t, s)
			if found != nil {
				t.Error(output)
			}
			for _, line := range rejectionLine.FindAllString(output, -1) {
				t.Log(line)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, match := range countedLine.FindAllStringSubmatch(output, -1) {
				counts[match[1]]++
			}
		})
	}
}
