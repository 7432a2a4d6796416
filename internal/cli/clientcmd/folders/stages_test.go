package folders

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

func TestShowMachines_StaysShortInALargeFleet(t *testing.T) {
	var progress publisher.Progress
	for i := range 5000 {
		progress.Machines = append(progress.Machines, publisher.MachineState{Machine: fmt.Sprint("web", i), Selected: true, Tolerated: i < 200})
	}
	progress.Machines[4999].Error = "too bright"
	var out strings.Builder
	p := printer.New(&out)
	showMachines(p, progress)
	if err := p.Flush(); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != machineRowsMax+3 || !strings.Contains(lines[1], "too bright") || !strings.HasSuffix(out.String(), "and 180 more\n") {
		t.Errorf("got %d lines: %.1000s", len(lines), &out)
	}
}
