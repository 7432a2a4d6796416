package folders

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

func TestHealthHint_IsOmittedOnceTheServiceHasStarted(t *testing.T) {
	failed := &publisher.RolloutError{Release: release.Release{Reason: HealthCheck + " failed: "}}
	before := healthHint(failed)
	failed.Progress.ObservedUntil = new(time.Now())
	if after := healthHint(failed); !strings.Contains(before, "--health-wait") || after != "" {
		t.Errorf("the hint is %q, and %q during the observation", before, after)
	}
}

func TestConclude_NamesTheDrainOfASilentMachine(t *testing.T) {
	missed := &machines.WaitError{Machines: []machines.Machine{{ID: "w1", Status: machines.Behind}, {ID: "w2", Status: machines.Silent}}}
	err := newResult("/c/", false).conclude(t.Context(), new(cobra.Command), hider{}, nil, missed)
	if f, ok := errors.AsType[*exit.Failure](err); !ok || !strings.HasSuffix(f.Hint, "drain kvorum-sync/w2") {
		t.Errorf("got %#v", err)
	}
}
