package folders

import (
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// overviewRowsMax is the longest list of machines that needs no summary.
const overviewRowsMax = 50

// SummaryOf returns the lines that follow a long list of machines, or "" for a short one. They count each status, and name the
// first machines that need attention.
func SummaryOf(all []machines.Machine) string {
	if len(all) <= overviewRowsMax {
		return ""
	}
	names := map[machines.Status][]string{}
	for _, m := range all {
		names[m.Status] = append(names[m.Status], m.Machine)
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%d of %d are current.\n", len(names[machines.Current]), len(all))
	for _, status := range []machines.Status{machines.Failed, machines.Silent, machines.Behind, machines.Unknown, machines.Drained} {
		if some := names[status]; len(some) > 0 {
			fmt.Fprintf(&text, "%d %s: %s\n", len(some), status, listMachines(some))
		}
	}
	return text.String()
}
