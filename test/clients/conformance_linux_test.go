//go:build process

package clients

import (
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestConformance mostly waits for TTLs and polls, so two clusters run at a time, each with all its languages. More would compete
// for the processors with the renewals of the clients.
func TestConformance(t *testing.T) {
	testenv.Full(t)
	installed := install(t)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		t.Run("faults", func(t *testing.T) { testFaults(t, installed.languages()) })
		t.Run("rules", func(t *testing.T) { testRules(t, withGo(t, installed.languages())) })
	})
	running.Go(func() {
		t.Run("scripted server", func(t *testing.T) { testScripts(t, installed.languages()) })
		t.Run("readers", func(t *testing.T) { testReaders(t, withGo(t, installed.languages())) })
		t.Run("subscribers", func(t *testing.T) { testSubscribersThroughFaults(t, withGo(t, installed.languages())) })
	})
	t.Run("planned work and outages", func(t *testing.T) { testPlannedWork(t, installed.languages()) })
	t.Run("probes", func(t *testing.T) { testProbes(t, installed.languages()) })
	t.Run("mail workers", func(t *testing.T) { testMailWorkers(t, installed) })
	t.Run("JSON", func(t *testing.T) { testJSON(t, installed) })
	t.Run("Node's modules", func(t *testing.T) { testNodeModules(t, installed) })
	t.Run("rules at the last release", func(t *testing.T) { testRulesAtLastRelease(t, installed.languages()) })
	t.Run("missing grants", func(t *testing.T) { testMissingGrants(t, withGo(t, installed.languages())) })
}
