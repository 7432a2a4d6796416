//go:build process

package clients

import (
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestConformance mostly waits for TTLs and polls, so two clusters run at a time, each with all three languages. More would compete
// for the processors with the renewals of the clients.
func TestConformance(t *testing.T) {
	testenv.Full(t)
	installed := install(t)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { t.Run("faults", func(t *testing.T) { testFaults(t, installed.languages()) }) })
	t.Run("planned work and outages", func(t *testing.T) { testPlannedWork(t, installed.languages()) })
	t.Run("probes", func(t *testing.T) { testProbes(t, installed.languages()) })
	t.Run("JSON", func(t *testing.T) { testJSON(t, installed) })
}
